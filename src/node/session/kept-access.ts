import { REMOVALS_MAX } from '../../protocol/gossip-protocol.ts';
import { ingressPortsOf } from '../../protocol/ingress-ports.ts';
import type {
  AssignmentSet,
  PortAssignment,
  ServiceAssignment,
} from '../../protocol/session-protocol.ts';

/**
 * Copies the known traffic rules and port restrictions into the assignments of a leader that is too
 * old to send them. A downgraded manager thus opens nothing on this node.
 */
export function withKeptAccess<Assignments extends AssignmentSet>(
  next: Assignments,
  known: AssignmentSet | undefined,
): Assignments {
  if (known === undefined || next.leaderFeatures?.includes('traffic-rules') === true) return next;
  const networks = new Map(known.networks.map((network) => [network.id, network]));
  const services = new Map(known.services.map((service) => [service.id, service]));
  const tasks = Map.groupBy(known.tasks, ({ serviceId }) => serviceId);
  return {
    ...next,
    networks: next.networks.map((network) => {
      const { denyByDefault } = networks.get(network.id) ?? {};
      return denyByDefault === undefined ? network : { ...network, denyByDefault };
    }),
    services: next.services.map((service) => keptService(service, services.get(service.id))),
    tasks: next.tasks.map((task) => {
      if (task.hostPorts === undefined) return task;
      const earlier = tasks.get(task.serviceId)?.flatMap(({ hostPorts = [] }) => hostPorts);
      return { ...task, hostPorts: keptPorts(task.hostPorts, earlier ?? []) };
    }),
  };
}

function keptService(
  service: ServiceAssignment,
  known: ServiceAssignment | undefined,
): ServiceAssignment {
  const { rules, restrictedPorts } = known ?? {};
  if (rules === undefined && restrictedPorts === undefined) return service;
  const ports = keptPorts(ingressPortsOf(service), restrictedPorts ?? []);
  return {
    ...service,
    ...(rules && { rules }),
    ports: ports.filter(({ restriction }) => restriction === undefined),
    restrictedPorts: ports.filter(({ restriction }) => restriction !== undefined),
  };
}

function keptPorts(
  ports: readonly PortAssignment[],
  known: readonly PortAssignment[],
): PortAssignment[] {
  const restricted = known.filter(({ restriction }) => restriction !== undefined);
  return ports.map((port) => {
    const { restriction } =
      restricted.find(
        ({ protocol, publishedPort, targetPort }) =>
          protocol === port.protocol &&
          publishedPort === port.publishedPort &&
          (publishedPort !== 0 || targetPort === port.targetPort),
      ) ?? {};
    return restriction === undefined ? port : { ...port, restriction };
  });
}

/** Copies the known mode of encryption into the assignments of a leader that is too old to send it. */
export function withKeptEncryption(
  next: AssignmentSet,
  known: AssignmentSet | undefined,
): AssignmentSet {
  const isKept =
    known?.encryption !== undefined && !next.leaderFeatures?.includes('encryption-modes');
  return isKept ? { ...next, encryption: known.encryption } : next;
}

/**
 * Keeps the bans that a leader lacks, because its release or its state is older. Only a leader that
 * lists a node as a member lifts its ban.
 */
export function withKeptBans(next: AssignmentSet, known: AssignmentSet | undefined): AssignmentSet {
  const { bannedNodeIds: given = [], nodes } = next;
  if (known?.bannedNodeIds === undefined || known.bannedNodeIds === given) return next;
  const listed = new Set([...given, ...nodes.map(({ id }) => id)]);
  const kept = known.bannedNodeIds.filter((id) => !listed.has(id));
  if (kept.length === 0) return next;
  return { ...next, bannedNodeIds: [...kept, ...given].slice(-REMOVALS_MAX) };
}
