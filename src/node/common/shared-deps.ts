import type { EngineClient } from '../../io/docker/engine-client.ts';
import type { EngineWatcher } from '../../io/docker/engine-watcher.ts';

/** The engine of this host: how it is asked, and what is heard of it. */
export interface HostEngine {
  readonly client: EngineClient;
  readonly watcher: EngineWatcher;
}

/** Says that a step has failed that the others do not depend on; silent once the node is closed. */
export type StepFailed = (error: unknown, what: string) => void;
