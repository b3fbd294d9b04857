import { formatIp, formatIpPort } from '../core/net/ip.ts';
import { formatPortRange } from '../core/net/port-ranges.ts';
import { SYSTEM_CLOCK, sha256 } from '../io/system.ts';
import {
  type HostFacts,
  INACTIVE_SWARM,
  infoObject,
  versionObject,
} from '../manager/api/system-objects.ts';
import { API_VERSION, API_VERSION_MIN } from '../manager/api/version-routing.ts';
import { isFinished } from '../manager/state/task-states.ts';
import { fastPathStatus } from '../node/fast-path-status.ts';
import type { Identity } from '../node/files/identity.ts';
import type { NodeCertificate } from '../node/files/node-certificate.ts';
import type { Node } from '../node/node.ts';
import { plaintextWarning } from '../node/underlay/plaintext-warning.ts';
import type { SwarmInfo, SystemInfo, SystemVersion } from '../protocol/docker/docker-api.ts';
import type { WeftStatus } from '../protocol/messages/status-messages.ts';
import { encryptionOf } from '../protocol/options/encryption-mode.ts';
import type { MembershipChanges } from './membership-changes.ts';

type HostMembership = Pick<
  MembershipChanges,
  'identity' | 'node' | 'certificate' | 'condition' | 'manager' | 'problems' | 'recovery'
>;

/** Builds `weft status`. `joinProblem` says why the settings led into no cluster. */
export async function nodeStatus(
  version: string,
  hostname: string,
  membership: HostMembership,
  joinProblem?: string,
): Promise<WeftStatus> {
  const { node } = membership;
  const status = { version, ...controlStatus(hostname, membership, joinProblem) };
  if (node === undefined) return status;
  const { ports, vteps, networks, endpoints, services, flows, aead, offloads } =
    await node.dataPlane.status();
  const drops = Object.entries(node.transport.drops()).filter(([, count]) => count > 0);
  return {
    ...status,
    dataPlane: {
      threads: node.dataPlane.threads,
      ports,
      vteps,
      networks,
      endpoints,
      services,
      flows,
      mtuBytes: node.transport.innerMtuBytes,
      aead,
      offloads,
      fastPath: fastPathStatus(node),
      packets: node.dataPlane.counters.traffic(),
      drops: Object.fromEntries(drops),
    },
  };
}

/** Builds the parts of {@link nodeStatus} that need no answer from a packet thread. */
export function controlStatus(
  hostname: string,
  { identity, node, certificate, condition, manager, problems, recovery }: HostMembership,
  joinProblem?: string,
): Omit<WeftStatus, 'version'> {
  if (identity === undefined || node === undefined) {
    const all = joinProblem === undefined ? problems : [...problems, joinProblem];
    return { problems: all, node: { hostname }, cluster: undefined };
  }
  const closedPorts = closedPortsOf(node);
  const names = new Map(node.assignments?.tasks.map(({ id, name }) => [id, name]) ?? []);
  const status: Omit<WeftStatus, 'version'> = {
    problems,
    node: {
      id: identity.nodeId,
      hostname,
      role: identity.role,
      advertiseAddress: identity.advertiseAddress,
      ...(identity.localAddress && { localAddress: identity.localAddress }),
      ...(node.leader.isAddressMissing ? { isAddressMissing: true } : {}),
    },
    certificate: certificate && certificateStatus(certificate),
    manager: condition,
    cluster: {
      id: identity.clusterId,
      managers: node.assignments?.managers ?? identity.managers,
      connected: node.leader.manager !== undefined,
      reason: node.session.failure,
      ...(node.leader.isRemoved && { isRemoved: true }),
      encryption: node.assignments && encryptionOf(node.assignments),
      warning: plaintextWarning(identity, node.assignments),
    },
    absentNodes: manager?.absentNodes,
    recovery,
    paths: pathStatus(node),
    sessions: sessionStatus(node),
    gossip: {
      members: node.peers.members().map(({ name, address, state }) => ({ name, address, state })),
    },
    tasks: node.tasks.executor.statuses().map(({ taskId, state, message, error, pid }) => ({
      id: taskId,
      name: names.get(taskId) ?? taskId,
      state,
      message,
      error,
      pid,
      closedPorts: closedPorts.get(taskId),
    })),
    labelled: node.features.labelled.flatMap(({ status }) => status),
    portConflicts: node.publishedPorts.conflicts,
    networkConflicts: node.publishedPorts.networkConflicts,
  };
  return Object.assign(status, ...node.features.all.map((one) => one.status?.()));
}

/** Returns by task ID the published TCP ports on which a local task does not listen. */
function closedPortsOf(node: Node): ReadonlyMap<string, readonly string[]> {
  return new Map(
    [...node.peers.view.own()].flatMap(({ taskId, closedPorts = [] }) =>
      closedPorts.length === 0 ? [] : [[taskId, closedPorts.map(formatPortRange)]],
    ),
  );
}

function certificateStatus({
  owner,
  validity,
  description,
}: NodeCertificate): WeftStatus['certificate'] {
  const issuer = sha256(Buffer.from(description.issuerPublicKey, 'base64'));
  return {
    role: owner.role,
    notAfter: new Date(validity.notAfterMs).toISOString(),
    issuer: `sha256:${Buffer.from(issuer).toString('hex')}`,
  };
}

function pathStatus({ paths }: Node): WeftStatus['paths'] {
  return paths.reports().map(({ node, address, port, roundTrips, ...path }) => ({
    node,
    address: formatIpPort(address, port),
    directAddress: path.directAddress === undefined ? undefined : formatIp(path.directAddress),
    isEncrypted: path.isEncrypted,
    state: path.state,
    mtuBytes: path.mtuBytes,
    rttMs: roundTrips === undefined ? undefined : roundTrips.smoothedUs / 1000,
    rttMinMs: roundTrips === undefined ? undefined : roundTrips.minUs / 1000,
    lossRatio: path.lossRatio,
    fastPath: path.fastPath,
  }));
}

function sessionStatus(node: Node): WeftStatus['sessions'] {
  return node.transport.encryption.status().map(({ peerId, endpoint, state, sessionAgeMs }) => ({
    node: peerId,
    address: formatIpPort(endpoint.address, endpoint.port),
    state,
    ageSeconds: sessionAgeMs === undefined ? undefined : Math.round(sessionAgeMs / 1000),
  }));
}

/** Builds Docker's `GET /info` response for a host that has no manager or a locked manager. */
export function nodeInfo(
  version: string,
  host: HostFacts,
  identity: Identity | undefined,
  node: Node | undefined,
  isLocked: boolean,
): SystemInfo {
  const statuses = node?.tasks.executor.statuses() ?? [];
  return infoObject(host, {
    version,
    id: identity?.nodeId ?? '',
    tasks: {
      all: statuses.length,
      running: statuses.filter(({ state }) => state === 'running').length,
      ended: statuses.filter(({ state }) => isFinished(state)).length,
    },
    swarm: identity === undefined ? INACTIVE_SWARM : workerSwarm(identity, node, isLocked),
    eventListeners: 0,
    nowMs: SYSTEM_CLOCK.epochMs(),
  });
}

/** A worker knows the addresses of its managers, but not their IDs. */
function workerSwarm(identity: Identity, node: Node | undefined, isLocked: boolean): SwarmInfo {
  const managers = node?.assignments?.managers ?? identity.managers;
  return {
    ...INACTIVE_SWARM,
    NodeID: identity.nodeId,
    NodeAddr: identity.advertiseAddress,
    ...(identity.localAddress && { LocalAddr: identity.localAddress }),
    LocalNodeState: isLocked ? 'locked' : 'active',
    RemoteManagers: managers.map((manager) => ({ NodeID: '', Addr: manager })),
  };
}

/** Builds Docker's `GET /version` response for a host that is not a manager. */
export function nodeVersion(version: string, host: HostFacts): SystemVersion {
  return versionObject(host, { weft: version, api: API_VERSION, apiMin: API_VERSION_MIN });
}
