import type { Log } from '../core/capabilities.ts';
import { Serial } from '../core/serial.ts';
import { EngineRefusal } from '../io/docker/engine-client.ts';
import type { RunClient } from '../io/docker/run-client.ts';
import type { DiskAssignment, LogDriverAssignment } from '../protocol/disk-protocol.ts';
import type { ContainerAssignment } from '../protocol/session-protocol.ts';

/** The engine's usual driver, with the kubelet's limits. */
const BOUNDED_LOG = { name: 'json-file', options: { 'max-size': '10m', 'max-file': '5' } };

export interface LogBoundsDeps {
  readonly log: Log;
  readonly client: Pick<RunClient, 'defaultLogging'>;
  readonly settings: () => DiskAssignment | undefined;
}

/** Bounds the log of a new container, unless somebody has configured its logging. */
export class LogBounds {
  readonly #deps: LogBoundsDeps;
  readonly #probeName: string;
  readonly #probes = new Serial();
  #isEngineConfigured: boolean | undefined;

  constructor(deps: LogBoundsDeps, nodeId: string) {
    this.#deps = deps;
    this.#probeName = `weft-probe-${nodeId}`;
  }

  /** Forgets the engine's settings for logs, which change only with its restart. */
  disconnected(): void {
    this.#isEngineConfigured = undefined;
  }

  /**
   * Adds the log driver, unless the engine is to choose it. The engine must have the image.
   *
   * @throws {EngineError} if the engine is unreachable
   */
  async apply(container: ContainerAssignment): Promise<ContainerAssignment> {
    const logDriver = container.logDriver ?? (await this.#choose(container));
    return { ...container, ...(logDriver && { logDriver }) };
  }

  async #choose(container: ContainerAssignment): Promise<LogDriverAssignment | undefined> {
    const { image, logOptions } = container;
    const settings = this.#deps.settings();
    if (!settings?.boundsLogs) return undefined;
    if (logOptions !== undefined) return { name: '', options: logOptions };
    if (settings.logDriver !== undefined) return settings.logDriver;
    return await this.#probes.run(async () => {
      this.#isEngineConfigured ??= await this.#probe(image);
      return this.#isEngineConfigured === false ? BOUNDED_LOG : undefined;
    });
  }

  /** Checks whether the engine configures logging. Returns undefined if it refuses to say. */
  async #probe(image: string): Promise<boolean | undefined> {
    const { client, log } = this.#deps;
    try {
      const { Type, Config } = await client.defaultLogging(this.#probeName, image);
      return Type !== BOUNDED_LOG.name || Object.keys(Config ?? {}).length > 0;
    } catch (error) {
      if (!(error instanceof EngineRefusal)) throw error;
      log.warn({ image, error: error.message }, 'cannot bound the log of a task');
      return undefined;
    }
  }
}
