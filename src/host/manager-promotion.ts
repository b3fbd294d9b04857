/**
 * Promotion and demotion of this host. Workers load this file, so it may import only types from
 * `manager/`. {@link loadManager} loads the manager's code on demand.
 */

import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../core/capabilities.ts';
import { invariant } from '../core/invariant.ts';
import { splitHostPort } from '../core/net/ip.ts';
import { abortable } from '../core/promises.ts';
import { advertisedAddressOf, type Underlay } from '../io/host-facts.ts';
import { HttpError } from '../io/http/http-client.ts';
import { portHolders } from '../io/linux/listeners.ts';
import type { TlsIdentity } from '../io/pki/tls-identity.ts';
import type { Caller } from '../io/pki/tls-options.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { LocalApiError } from '../node/common/local-api-error.ts';
import type { ChosenAddresses } from '../node/common/swarm-addresses.ts';
import type { Identity } from '../node/files/identity.ts';
import { pingMembers } from '../node/gossip/member-pings.ts';
import type { Node } from '../node/node.ts';
import { isRefusal, type ManagerRequests } from '../node/session/manager-requests.ts';
import { MANAGER_PORT } from '../protocol/manager-port.ts';
import type { Invitation } from '../protocol/messages/invitation.ts';
import { PEER_ROUTES } from '../protocol/peer-routes.ts';
import { askEtcdVersions } from './etcd-versions.ts';
import { type HostOptions, hostFacts } from './host-options.ts';
import type { HostRecovery, ManagerServerOptions } from './manager/leader-or-follower.ts';
import type { ManagerPeer } from './manager/manager-files.ts';
import type { ManagerServer } from './manager/manager-server.ts';
import type { ManagerCondition } from './manager/store-maintenance.ts';

/** Timeout for admitting a manager. The CLI waits longer, so that it receives the reason. */
const INVITATION_TIMEOUT_MS = 60_000;
const INVITATION_RETRY_MS = 1_000;

interface ManagerMember {
  readonly identity: Identity;
  readonly caller: TlsIdentity & Caller;
  readonly node: Node | undefined;
  readonly requests: ManagerRequests;
  readonly recovery: HostRecovery;
}

/** Loads the manager's code on demand, because most nodes are workers. */
export function loadManager(): Promise<typeof import('./manager/manager-server.ts')> {
  return import('./manager/manager-server.ts');
}

/** @param member - Returns undefined while a new cluster has no node yet. */
export function managerOptions(
  { hostname, stateDirectory, runDirectory }: HostOptions,
  log: Log,
  { underlay, listenAddress }: ChosenAddresses,
  member: () => ManagerMember | undefined,
): ManagerServerOptions {
  const required = (): ManagerMember => {
    const present = member();
    invariant(present !== undefined, 'only a host in a cluster has a certificate');
    return present;
  };
  return {
    log,
    hostname,
    hostFacts: () => hostFacts({ hostname, stateDirectory }),
    stateDirectory,
    runDirectory,
    listen: listenOn(listenAddress, underlay),
    advertiseAddress: advertisedAddressOf(underlay),
    nodeId: () => member()?.identity.nodeId,
    clusterId: () => member()?.identity.clusterId,
    trust: () => required().caller,
    reach: (address) => member()?.caller.reach?.(address) ?? address,
    addressOf: (nodeId) => member()?.node?.peers.addressOf(nodeId),
    assignedManagers: () => assignedManagers(member()?.node),
    gossip: {
      members: () => member()?.node?.peers.members() ?? [],
      ping: (nodeIds, onAnswer) => {
        const peers = member()?.node?.peers;
        if (peers !== undefined) pingMembers(peers, nodeIds, onAnswer);
      },
    },
    roundTripOf: (nodeId) => member()?.node?.paths.roundTripOf(nodeId) ?? 0,
    invitation: (signal) => untilInvited(required().requests, log, signal),
    onConditionChanged: () => member()?.node?.session.stateChanged(),
    recovery: () => member()?.recovery,
    addressHolders: () => member()?.node?.features.hook('addressHolders')?.() ?? [],
    taskLogs: (taskId, options) => member()?.node?.tasks.logs(taskId, options),
    ejectionOf: (serviceId, taskId) =>
      member()?.node?.features.hook('ejectionOf')?.(serviceId, taskId),
    portHolders: async (ports) => await (member()?.node?.portHolders(ports) ?? portHolders(ports)),
    etcdVersionsOf: async (nodeId) => {
      const queries = member()?.node?.queries;
      return queries && (await askEtcdVersions(queries, nodeId));
    },
  };
}

function assignedManagers(node: Node | undefined): ManagerPeer[] {
  const { managers = [], nodes = [] } = node?.assignments ?? {};
  return managers.flatMap((address) => {
    const { host } = splitHostPort(address, MANAGER_PORT);
    return nodes.filter((one) => one.address === host).map(({ id }) => ({ nodeId: id, address }));
  });
}

/**
 * Starts or removes the manager to match the node's role, and returns it; undefined on a worker.
 * Throws if the other managers cannot admit this host yet. `ending` cancels the wait for them.
 */
export async function followRole(
  manager: ManagerServer | undefined,
  options: ManagerServerOptions,
  { role, nodeId }: Pick<Identity, 'role' | 'nodeId'>,
  ending: AbortSignal,
): Promise<ManagerServer | undefined> {
  if ((role === 'manager') === (manager !== undefined)) return manager;
  const { log } = options;
  if (manager !== undefined) {
    log.info({}, 'this node is no longer a manager');
    await manager.leave();
    return undefined;
  }
  const { ManagerServer } = await loadManager();
  const entered = await ManagerServer.enter(options, nodeId, ending);
  log.info({}, 'this node is a manager');
  return entered;
}

/**
 * Asks the leader to admit this manager, with retries, because etcd adds one member at a time.
 * Throws after a refusal, the timeout or an abort.
 */
export async function untilInvited(
  requests: ManagerRequests,
  log: Log,
  signal: AbortSignal,
): Promise<Invitation> {
  const deadlineMs = SYSTEM_CLOCK.nowMs() + INVITATION_TIMEOUT_MS;
  for (;;) {
    try {
      return await abortable(requests.call(PEER_ROUTES.ManagerInvite, {}), signal);
    } catch (error) {
      if (error instanceof HttpError && isRefusal(error)) throw error;
      if (signal.aborted || SYSTEM_CLOCK.nowMs() > deadlineMs) throw error;
      log.info({ error: String(error) }, 'retrying the request to join the managers');
      await abortable(delay(INVITATION_RETRY_MS), signal);
    }
  }
}

/** Parses the listen address. `0.0.0.0` becomes `::` if the advertised address is IPv6. */
function listenOn(
  text: string,
  { address, isMissing }: Underlay,
): { readonly host: string; readonly port: number } {
  const { host, port } = splitHostPort(text, MANAGER_PORT);
  // No socket binds to a lost address. Until it returns, the node seeks its manager on the loopback.
  if (isMissing && host === address)
    return { host: host.includes(':') ? '::1' : '127.0.0.1', port };
  return { host: host === '0.0.0.0' && address.includes(':') ? '::' : host, port };
}

/** Returns Docker's error for a leave without `--force` (moby `daemon/cluster/swarm.go`). */
export function leavingManager(manager: ManagerServer): LocalApiError {
  const consequence =
    manager.managers === 1
      ? 'Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message.'
      : 'The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.';
  return new LocalApiError(
    503,
    `You are attempting to leave the swarm on a node that is participating as a manager. ${consequence}`,
  );
}

/** Explains why a promoted node is no manager yet. Undefined without a pending promotion. */
export function promotionText(condition: ManagerCondition | undefined): string | undefined {
  if (condition?.state !== 'starting') return undefined;
  return `The manager of this node is starting: ${condition.reason ?? 'try again in a moment'}`;
}
