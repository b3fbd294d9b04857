import { operationFailed } from '../../core/coded-error.ts';
import { IdleThread } from '../threads/idle-thread.ts';
import { workerUrl } from '../worker-url.ts';
import type {
  CertificateAnswer,
  CertificateTask,
  IssuedCertificate,
} from './certificate-worker.ts';

/** Idle timeout of the thread. Nodes often join in small groups, which reuse it. */
const IDLE_MS = 5_000;

/**
 * Signer of certificates that runs on a worker thread. The X.509 libraries take 28 MB and half a
 * second to load, and most hosts never need them.
 */
export class CertificateThread {
  readonly #thread: IdleThread<CertificateTask, CertificateAnswer>;

  constructor(idleMs: number = IDLE_MS) {
    const exited = 'Cannot create a certificate: the signing thread has exited';
    this.#thread = new IdleThread(
      workerUrl(import.meta.url, './certificate-worker'),
      idleMs,
      exited,
    );
  }

  /** @throws {Error} if the certificate cannot be issued */
  async perform(task: CertificateTask): Promise<IssuedCertificate> {
    const answer = await this.#thread.ask(task);
    if ('made' in answer) return answer.made;
    throw operationFailed(answer.message);
  }
}
