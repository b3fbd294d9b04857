import { errorText } from '../../core/coded-error.ts';
import { isSameFamily } from '../../core/net/cidr.ts';
import { formatIp, type Ip, isIpv6, isLoopback, parseIp } from '../../core/net/ip.ts';
import type { NodeAvailability, NodeRole, NodeState } from '../../protocol/docker/docker-api.ts';
import { DOCKER_REFUSALS } from '../../protocol/docker/docker-refusals.ts';
import {
  invalid,
  ManagerError,
  notAvailable,
  preconditionFailed,
} from '../../protocol/http/manager-error.ts';
import type { JoinRequest, NodeDescription } from '../../protocol/session-protocol.ts';
import { checkReservedLabels } from '../spec/reserved-labels.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { PartRules } from '../state/part-rules.ts';
import type { ClusterRecord, NodeCause, NodeRecord } from '../state/records.ts';
import { STORED_MESSAGES } from '../state/release-0.3.0-causes.ts';
import type { Draft } from '../state/state-writer.ts';
import { occupiesNode } from '../state/task-states.ts';
import { exposeGossipKeys } from '../trust/gossip-keys.ts';
import { releaseAddresses } from './addresses.ts';
import { requireNotFloating } from './floating-index.ts';
import { claimNodeAddresses, nodeNetworkOf } from './ingress-network.ts';
import { releaseLeases } from './leases.ts';
import { managersOf } from './managers.ts';
import { requireAbleToLead, requireManagerFeature } from './node-features.ts';
import { requireOutsideNetworks } from './node-subnets.ts';
import { recordRemoval } from './removals.ts';
import { orphanTask } from './task-lifecycle.ts';

const NODE_LEFT = 'node left the cluster';

type JoiningHost = Pick<NodeDescription, 'hostSubnets' | 'localAddress'> & {
  readonly hostname?: string;
};

export interface JoinContext {
  readonly id: string;
  readonly role: NodeRole;
  /** Public key of the node's certificate, as SubjectPublicKeyInfo in base64. */
  readonly certifiedKey: string;
  readonly cluster: ClusterRecord;
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/**
 * Creates the record of a joining node and allocates its address on the ingress network. The node
 * becomes ready when it opens its first session.
 *
 * @throws {ManagerError} INVALID if the advertised address is malformed or the ingress network is
 *   full
 * @throws {ManagerError} PRECONDITION if the address family differs from that of the other nodes,
 *   if the node or a manager advertises a loopback address, or if the address is a floating one
 *   or that of another node behind NAT
 * @throws {ManagerError} UNAUTHENTICATED if another node has the same key, which indicates a
 *   replayed request
 */
export function admitNode(draft: Draft, request: JoinRequest, context: JoinContext): NodeRecord {
  const advertised = requireUsableAddress(draft, request.advertiseAddress, request.description);
  const { id, certifiedKey, nowMs } = context;
  requireOwnKey(draft, certifiedKey);
  const node: NodeRecord = {
    id,
    createdAtMs: nowMs,
    updatedAtMs: nowMs,
    role: context.role,
    availability: request.availability,
    labels: {},
    description: request.description,
    advertiseAddress: formatIp(advertised),
    dataPathPort: context.cluster.dataPathPort,
    gossipPort: request.gossipPort,
    managerPort: request.managerPort,
    ...claimNodeAddresses(draft, id, 'join'),
    state: 'unknown',
    message: '',
    stateSinceMs: nowMs,
    certifiedKey,
    portConflicts: [],
  };
  draft.save('nodes', node);
  return node;
}

/** Returns the advertised address of a joining host. Throws as {@link admitNode} does for it. */
export function requireUsableAddress(view: StateView, address: string, host: JoiningHost): Ip {
  const advertised = parseAdvertiseAddress(address);
  requireReachable(view, advertised);
  requireFamily(view, advertised);
  requireNotFloating(view, formatIp(advertised), 'advertised');
  if (host.localAddress !== undefined) {
    requireManagerFeature(view, 'local-addresses', 'join from behind NAT');
    requireNotFloating(view, host.localAddress, 'local');
  }
  // The first manager may restore a backup on a host that has taken over an address.
  if (managersOf(view).length > 0) requireOwnAddress(view, advertised, host);
  requireOutsideNetworks(view, advertised, host);
  return advertised;
}

/** Refuses a key that another node uses, so that a captured join cannot be replayed. */
function requireOwnKey(draft: Draft, key: string): void {
  for (const { certifiedKey, description } of draft.all('nodes')) {
    if (certifiedKey !== key) continue;
    throw new ManagerError(
      { code: 'UNAUTHENTICATED' },
      `this request to join has been made before: its key is that of node ${description.hostname}`,
    );
  }
}

/**
 * Refuses a second host behind one translated address. A host with the name and the local address
 * of the known node counts as reinstalled.
 */
function requireOwnAddress(view: StateView, address: Ip, joining: JoiningHost): void {
  for (const { id, state, advertiseAddress, description } of view.all('nodes')) {
    if (state === 'down' || parseIp(advertiseAddress) !== address) continue;
    const { hostname, localAddress } = description;
    const isSameHost = localAddress === undefined || hostname === joining.hostname;
    if (isSameHost && localAddress === joining.localAddress) continue;
    throw preconditionFailed(
      `Cannot join: node ${hostname} already advertises ${advertiseAddress}, expected a separate address for each node behind NAT: use another --advertise-addr, or run "weft node rm --force ${id}" if that host is gone`,
    );
  }
}

/** Refuses a second node if it or a manager advertises an unreachable loopback address. */
function requireReachable(view: StateView, address: Ip): void {
  for (const { advertiseAddress, description } of managersOf(view)) {
    if (isLoopback(address)) {
      throw preconditionFailed(
        `Cannot join: this node advertises the loopback address ${formatIp(address)}, expected an address that other hosts can reach: use --advertise-addr`,
      );
    }
    if (isLoopback(parseIp(advertiseAddress))) {
      throw preconditionFailed(
        `Cannot join: manager ${description.hostname} advertises the loopback address ${advertiseAddress}, expected an address that other hosts can reach: restart its agent with --advertise-addr`,
      );
    }
  }
}

/** Refuses another address family, because gossip and VXLAN cannot mix IPv4 and IPv6 hosts. */
function requireFamily(view: StateView, address: Ip): void {
  for (const { advertiseAddress, description } of view.all('nodes')) {
    if (isSameFamily(parseIp(advertiseAddress), address)) continue;
    throw preconditionFailed(
      `Cannot join: this node advertises ${describeAddress(address)}, and node ${description.hostname} of the cluster ${describeAddress(parseIp(advertiseAddress))}, expected addresses of one family: use --advertise-addr`,
    );
  }
}

function describeAddress(address: Ip): string {
  return isIpv6(address) ? `the IPv6 address ${address}` : `the IPv4 address ${formatIp(address)}`;
}

function parseAdvertiseAddress(text: string): Ip {
  try {
    return parseIp(text);
  } catch (error) {
    throw invalid(`Invalid advertiseAddress: ${errorText(error)}`, 'advertiseAddress', error);
  }
}

/** Writes nothing if the state and the message are unchanged. */
export function setNodeState(
  draft: Draft,
  node: NodeRecord,
  state: NodeState,
  code: NodeCause | undefined,
  nowMs: number,
): void {
  const message = code === undefined ? '' : STORED_MESSAGES[code];
  if (node.state === state && node.message === message) return;
  const { cause: _, ...kept } = node;
  const cause = code && { cause: { code, message } };
  draft.save('nodes', {
    ...kept,
    ...cause,
    state,
    message,
    stateSinceMs: nowMs,
    updatedAtMs: nowMs,
  });
}

/**
 * Records that a node has left the cluster: orphans its tasks, releases its address leases and
 * invalidates its certificate. The node stays listed as down until it is removed.
 */
export function releaseNode(draft: Draft, node: NodeRecord, nowMs: number): void {
  endTasksOf(draft, node.id, nowMs);
  draft.drop('labelled', node.id);
  releaseLeases(draft, node.id);
  draft.save('nodes', {
    ...node,
    hasLeft: true,
    state: 'down',
    message: NODE_LEFT,
    stateSinceMs: nowMs,
    updatedAtMs: nowMs,
  });
}

/**
 * Removes a node, releases its addresses and orphans its tasks. Its certificate is then refused,
 * the other nodes ban it, and the gossip keys change. `force` also removes a worker that is not down.
 *
 * @throws {ManagerError} PRECONDITION if the node must not be removed
 */
export function removeNode(
  draft: Draft,
  node: NodeRecord,
  options: {
    readonly force: boolean;
    readonly localNodeId: string | undefined;
    readonly nowMs: number;
  },
): void {
  if (node.id === options.localNodeId || (node.role === 'manager' && node.state !== 'down')) {
    throw preconditionFailed(
      `node ${node.id} is a cluster manager and is a member of the raft cluster. It ${DOCKER_REFUSALS.NODE_IS_MANAGER}`,
    );
  }
  if (node.state !== 'down' && !options.force) {
    throw preconditionFailed(`node ${node.id} ${DOCKER_REFUSALS.NODE_NOT_DOWN}`);
  }
  endTasksOf(draft, node.id, options.nowMs);
  releaseLeases(draft, node.id);
  releaseAddresses(draft, nodeNetworkOf(draft).id, node.id);
  draft.drop('labelled', node.id);
  draft.drop('nodes', node.id);
  recordRemoval(draft, node.id);
  exposeGossipKeys(draft, options.nowMs);
}

function endTasksOf(draft: Draft, nodeId: string, nowMs: number): void {
  for (const task of [...draft.tasksOfNode(nodeId)]) {
    if (occupiesNode(task)) orphanTask(draft, task, nowMs);
  }
}

/**
 * Updates a node's spec, such as its labels and role. A node learns of a new role from the leader.
 * The node then renews its certificate and starts or stops acting as a manager.
 *
 * @param change - `isShared` is true if other hosts can reach the cluster store.
 * @throws {ManagerError} PRECONDITION for demoting the last manager, NOT_AVAILABLE for a promotion
 *   while the store is not shared
 */
export function updateNode(
  draft: Draft,
  node: NodeRecord,
  change: {
    readonly name: string;
    readonly availability: NodeAvailability;
    readonly labels: Readonly<Record<string, string>>;
    readonly role: NodeRole;
    readonly isShared: boolean;
  },
  nowMs: number,
  rules: readonly PartRules[],
): void {
  const { name, availability, labels, role } = change;
  checkReservedLabels('node', labels, node.labels);
  if (role !== node.role) {
    if (role === 'manager') {
      requireSharedState(change.isShared);
      requireAbleToLead(draft, node.description, rules);
    } else if (managersOf(draft).every(({ id }) => id === node.id)) {
      throw preconditionFailed('attempting to demote the last manager of the swarm');
    }
  }
  draft.save('nodes', { ...node, name, availability, labels, role, updatedAtMs: nowMs });
}

/** Refuses a second manager with NOT_AVAILABLE while the store is one manager's file. */
export function requireSharedState(isShared: boolean): void {
  if (isShared) return;
  throw notAvailable(
    'The cluster cannot have a second manager yet: its state is in a file of the first one. "weft store migrate --ha" there moves it to etcd while everything runs',
  );
}
