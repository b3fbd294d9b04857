import type { EngineClient } from '../../io/docker/engine-client.ts';
import type { EngineWatcher } from '../../io/docker/engine-watcher.ts';

/** API client and event watcher for this host's Docker Engine. */
export interface HostEngine {
  readonly client: EngineClient;
  readonly watcher: EngineWatcher;
  /** True if the labels of an image may make a container join a service. */
  readonly allowsImageLabels?: boolean;
}
