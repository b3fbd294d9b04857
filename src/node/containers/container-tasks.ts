import type { Clock, Log } from '../../core/capabilities.ts';
import { enginePid, pathInEngine } from '../../io/docker/engine-process.ts';
import { RunClient } from '../../io/docker/run-client.ts';
import { runCommand } from '../../io/process.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { DockerFiles } from '../../runtime/docker-files.ts';
import { DockerRuntime } from '../../runtime/docker-runtime.ts';
import type { ReadContent } from '../../runtime/task-confinement.ts';
import type { HostEngine } from '../common/host-engine.ts';

/** Makes this node's engine know networks of the cluster, for tasks of this node. */
export interface TaskNetworks {
  /** @returns what the engine calls it. @throws {Error} a sentence, if it cannot know it */
  ensure(network: NetworkAssignment): Promise<string>;
  /** No task of this node needs it any more. */
  release(networkId: string): Promise<void>;
}

/** What {@link dockerRuntime} works with. */
export interface DockerTasksDeps {
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: HostEngine;
  readonly networks: TaskNetworks;
  /** The network with this id, as the manager assigned it. */
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  readonly content: ReadContent;
}

/** Whose tasks they are, and where their files are put, as the engine sees it. */
export interface DockerTasksOptions {
  readonly clusterId: string;
  readonly nodeId: string;
  readonly filesDirectory: string;
}

/** The runtime that runs this node's tasks as containers of its engine. */
export function dockerRuntime(deps: DockerTasksDeps, options: DockerTasksOptions): DockerRuntime {
  const { clock, log, engine, content } = deps;
  const { client, watcher } = engine;
  const pid = (): number => enginePid(client.socketPath);
  const { filesDirectory, ...owner } = options;
  return new DockerRuntime(
    {
      clock,
      log,
      client: new RunClient(client),
      watcher,
      networks: {
        ensure: async (networkId) => {
          const network = deps.network(networkId);
          if (network === undefined) {
            throw new Error(`Cannot attach to network ${networkId}: this node does not know it`);
          }
          // The engine's resolver asks by IPv4 alone, and would leave others to the container itself.
          const name = await deps.networks.ensure(network);
          return { name, nameservers: [network.gateway] };
        },
        release: (networkId) => deps.networks.release(networkId),
      },
      files: new DockerFiles({ log, run: runCommand, content, enginePid: pid }, filesDirectory),
      content,
      procDirectory: () => {
        try {
          return pathInEngine(pid(), '/proc');
        } catch {
          return undefined; // the engine is away
        }
      },
    },
    owner,
  );
}
