import { abortable } from '../../../core/promises.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import { EngineError } from '../../../io/docker/engine.ts';
import { enginePid, pathInEngine } from '../../../io/docker/engine-process.ts';
import { RunClient } from '../../../io/docker/run-client.ts';
import { type DiskSpace, spaceOf } from '../../../io/linux/file-system.ts';
import type { HostEngine } from '../../../node/common/shared-deps.ts';
import type { Node } from '../../../node/node.ts';
import type { AssignmentSet } from '../../../protocol/session-protocol.ts';
import { DockerImages } from '../../../runtime/docker/docker-images.ts';
import { cleanUpImages } from '../../../runtime/docker/image-cleanup.ts';
import { PulledImages } from '../../../runtime/docker/pulled-images.ts';
import { LogBounds } from '../../../runtime/log-bounds.ts';

/** Interval between two measurements for the cleanup of images. */
const CHECK_MS = 15_000;

/** The disk of this node's engine, and the images and logs that tasks put on it. */
export class EngineDisk {
  readonly images: DockerImages;
  readonly logs: LogBounds;
  readonly #node: Node;
  readonly #engine: HostEngine;
  readonly #pulled: PulledImages;
  readonly #cleanup: Loop;
  /** The engine's data directory, as the agent finds it. */
  #path: string | undefined;
  /** Assignments of the open session. Saved ones may lack a service that needs an image. */
  #assignments: AssignmentSet | undefined;

  constructor(node: Node, engine: HostEngine, scope: Scope) {
    const { log } = scope;
    const { stateDir, identity } = node.options;
    const client = new RunClient(engine.client);
    const pulled = new PulledImages({ scope, client }, `${stateDir}/pulled-images.json`);
    const settings = () => node.known.current?.disk;
    const assignments = () => (scope.isClosed ? undefined : this.#assignments);
    this.#node = node;
    this.#engine = engine;
    this.#pulled = pulled;
    this.images = new DockerImages({
      scope,
      client,
      pulled,
      content: (id) => node.tasks.content(id),
    });
    this.logs = new LogBounds({ log, client, settings }, identity.nodeId);
    this.#cleanup = scope.loop('image cleanup', async () => {
      const work = cleanUpImages({ log, client, pulled, assignments, space: () => this.space() });
      await abortable(work, scope.signal).catch((error: unknown) => {
        if (!(error instanceof EngineError)) throw error;
      });
      return CHECK_MS;
    });
    scope.defer(
      engine.watcher.follow({
        connected: async () => {},
        disconnected: () => {
          this.#path = undefined;
          pulled.disconnected();
          this.logs.disconnected();
        },
        event: () => {},
        imageEvent: (event) => pulled.observe(event),
      }),
    );
  }

  /**
   * Measures the disk without a call to the engine. Returns undefined while no engine is connected,
   * or if the agent cannot see its files.
   */
  async space(): Promise<DiskSpace | undefined> {
    return this.#path === undefined ? undefined : await spaceOf(this.#path);
  }

  async loadSaved(): Promise<void> {
    await this.#pulled.loadSaved();
  }

  /** Takes the data directory of an engine that has connected. */
  locate(directory: string | undefined): void {
    try {
      this.#path = directory && pathInEngine(enginePid(this.#engine.client.socketPath), directory);
      this.#cleanup.wake();
    } catch {
      this.#path = undefined; // The engine has just stopped.
    }
  }

  sessionChanged(): void {
    this.#assignments = undefined;
  }

  assignmentsChanged(): void {
    const { known, leader } = this.#node;
    if (leader.manager === undefined) return;
    if (known.current?.disk !== this.#assignments?.disk) this.#cleanup.wake();
    this.#assignments = known.current;
  }
}
