import type { ClusterFacts, ContainerFact, HostFact } from './facts.ts';

/** Labels with which a container joins a discovered service. */
export const SERVICE_LABEL = 'weft.service';
export const NETWORK_LABEL = 'weft.network';

/** Endpoint that must exist according to an engine's container list. */
export interface TrueEnd {
  readonly host: string;
  readonly container: ContainerFact;
  readonly network: string;
  /** IPv4 address. Absent if the agent created the endpoint without the engine. */
  readonly address?: string;
  readonly address6?: string;
  readonly mac?: string;
  /** Lowercase DNS names of the container on the network. */
  readonly names: readonly string[];
  /** Service that the container joins on this network, if any. */
  readonly service?: string;
  /** True if the container must be an eligible backend of its service. */
  readonly serves: boolean;
}

/** Derives the expected endpoints from the containers of all engines. */
export function trueEnds({ hosts }: ClusterFacts): readonly TrueEnd[] {
  return hosts.flatMap((host) => host.containers.flatMap((one) => endsOf(host, one)));
}

/** Checks whether a container has processes, and therefore its own network namespace. */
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
