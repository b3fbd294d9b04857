import { ipCidrContains, parseIpCidr } from '../../core/net/cidr.ts';
import { parseIp } from '../../core/net/ip.ts';
import type { EngineContainer } from '../../io/docker/engine-objects.ts';
import type { NetworkAssignment, ServiceAssignment } from '../../protocol/session-protocol.ts';

/** Label that holds the service name on the task containers of Docker Swarm and of weft. */
const SWARM_SERVICE_LABEL = 'com.docker.swarm.service.name';
/** Label that marks the container of one of weft's tasks, and holds the task's ID. */
export const TASK_LABEL = 'weft.task';

/** Returns the name of the Docker Swarm service that runs a container, if there is one. */
export function swarmServiceOf(labels: Readonly<Record<string, string>>): string | undefined {
  return Object.hasOwn(labels, TASK_LABEL) ? undefined : labels[SWARM_SERVICE_LABEL];
}

/** Finds the service that replaces the Docker Swarm service of a container. */
export function successorOf(
  { labels }: EngineContainer,
  services: readonly ServiceAssignment[],
): ServiceAssignment | undefined {
  const name = swarmServiceOf(labels);
  if (name === undefined) return undefined;
  return services.find(({ migration }) => migration?.swarmService === name);
}

/** Lists the DNS names of the migrating services for which Docker Swarm is still in charge. */
export function standbyNames(services: readonly ServiceAssignment[]): readonly string[] {
  return services
    .flatMap(({ migration, names = [] }) =>
      migration?.phase === 'standby'
        ? [migration.swarmService, ...names.flatMap(({ aliases }) => aliases)]
        : [],
    )
    .flatMap((name) => [name, `tasks.${name}`]);
}

/**
 * Describes an overlap of weft's networks with the Docker networks of a container. An interface on
 * such a network would divert the container's traffic.
 *
 * @returns undefined if no subnet contains an address of the container
 */
export function subnetOverlap(
  { name, endpoints }: EngineContainer,
  networks: readonly NetworkAssignment[],
): string | undefined {
  for (const network of networks) {
    const subnet = parseIpCidr(network.subnet);
    const found = endpoints.find(
      ({ address }) => address !== '' && ipCidrContains(subnet, parseIp(address)),
    );
    if (found === undefined) continue;
    return `Cannot attach container ${name} to network ${network.name}: ${network.subnet} contains its address ${found.address} on Docker's network ${found.networkName}, expected a subnet that Docker Swarm does not use (weft init --default-addr-pool)`;
  }
  return undefined;
}
