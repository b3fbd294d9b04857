import type { EngineClient } from '../../io/docker/engine-client.ts';
import type { EngineWatcher } from '../../io/docker/engine-watcher.ts';

export interface HostEngine {
  readonly client: EngineClient;
  readonly watcher: EngineWatcher;
  /** True if the labels of an image may make a container join a service. */
  readonly allowsImageLabels?: boolean;
}
