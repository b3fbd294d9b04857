import type { EngineClient } from '../../io/docker/engine-client.ts';
import type { EngineWatcher } from '../../io/docker/engine-watcher.ts';

/** Sockets of the Docker API on this host. */
export interface HostSockets {
  readonly enginePath: string;
  readonly agentPath: string;
  /** Serves the agent's API on a listening socket. Returns a function that closes `fd`. */
  readonly serve: (fd: number) => () => void;
}

export interface HostEngine {
  readonly client: EngineClient;
  readonly watcher: EngineWatcher;
  readonly sockets: HostSockets;
  /** True if the labels of an image may make a container join a service. */
  readonly allowsImageLabels?: boolean;
}
