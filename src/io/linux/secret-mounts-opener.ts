import { operationFailed } from '../../core/coded-error.ts';
import { IdleThread } from '../threads/idle-thread.ts';
import { workerUrl } from '../worker-url.ts';
import { SecretMountError, type SecretMounts } from './secret-mounts.ts';
import type { SecretMountsRequest, SecretMountsResponse } from './secret-mounts-worker.ts';

/** Idle timeout of the thread. Tasks often start in bursts, which reuse it. */
const IDLE_MS = 3_000;

/**
 * Creator of mount namespaces that contain a task's secrets and configs. It uses a dedicated
 * thread, because the thread temporarily enters the new namespace.
 */
export class SecretMountsOpener {
  readonly #thread = new IdleThread<SecretMountsRequest, SecretMountsResponse>(
    workerUrl(import.meta.url, './secret-mounts-worker'),
    IDLE_MS,
    'Cannot make a mount namespace: the agent stops',
  );

  /**
   * Creates a mount namespace with {@link createSecretMounts}.
   *
   * @param scratch - Existing directory for temporary use. The host sees no files in it.
   * @returns a descriptor of the namespace, which the caller must close. The namespace exists while
   *   the descriptor is open or a process runs in it.
   * @throws {SecretMountError} if a file cannot be placed at its path
   * @throws {Error} if the kernel refuses
   */
  async open(scratch: string, view: SecretMounts): Promise<number> {
    const answer = await this.#thread.ask({ scratch, view });
    if ('namespace' in answer) return answer.namespace;
    const { path, message } = answer;
    throw path === undefined
      ? operationFailed(message)
      : new SecretMountError({ path, reason: message });
  }

  close(): Promise<void> {
    return this.#thread.close();
  }
}
