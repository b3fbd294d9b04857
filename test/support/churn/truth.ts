import type { ClusterFacts, ContainerFact, HostFact } from './facts.ts';

/** Labels by which a container joins a service. */
export const SERVICE_LABEL = 'weft.service';
export const NETWORK_LABEL = 'weft.network';

/** An end on a network that there must be, by what an engine says. */
export interface TrueEnd {
  readonly host: string;
  readonly container: ContainerFact;
  readonly network: string;
  /** Absent where the engine does not know: the agent made the end by itself. */
  readonly address?: string;
  readonly address6?: string;
  readonly mac?: string;
  /** What the container is found by on the network, in lower case. */
  readonly names: readonly string[];
  /** The service that it joins there; absent if it joins none. */
  readonly service?: string;
  /** Whether it is among the addresses of its service. */
  readonly serves: boolean;
}

/** What there must be, by what the engines of all hosts say. */
export function trueEnds({ hosts }: ClusterFacts): readonly TrueEnd[] {
  return hosts.flatMap((host) => host.containers.flatMap((one) => endsOf(host, one)));
}

/** Whether a container has processes, and so a network namespace of its own. */
export function isAlive({ status }: ContainerFact): boolean {
  return status === 'running' || status === 'paused';
}

function endsOf(host: HostFact, container: ContainerFact): TrueEnd[] {
  if (!isAlive(container)) return [];
  const { labels, ends } = container;
  const [service, wanted] = [labels[SERVICE_LABEL], labels[NETWORK_LABEL]];
  const joined = service === undefined ? undefined : (wanted ?? ends[0]?.network);
  const common = { host: host.name, container, serves: serves(container) };
  const made = ends.map((end): TrueEnd => {
    const { network, address, address6, mac, aliases } = end;
    const names = [...new Set([container.name, ...aliases].map((name) => name.toLowerCase()))];
    return {
      ...common,
      network,
      address,
      mac,
      names,
      ...(address6 === '' ? {} : { address6 }),
      ...(service !== undefined && network === joined ? { service } : {}),
    };
  });
  const hasJoined = made.some(({ network }) => network === joined);
  if (service === undefined || joined === undefined || hasJoined) return made;
  const names = [container.name.toLowerCase()];
  return [...made, { ...common, network: joined, names, service }];
}

function serves({ status, health = 'healthy' }: ContainerFact): boolean {
  return status === 'running' && health === 'healthy';
}
