import { setTimeout as delay } from 'node:timers/promises';
import { abortable } from '../../core/abortable.ts';
import type { Log } from '../../core/capabilities.ts';
import { invariant } from '../../core/invariant.ts';
import type { Underlay } from '../../io/host-facts.ts';
import { HttpError } from '../../io/http-client.ts';
import { portHolders } from '../../io/linux/listeners.ts';
import { MANAGER_PORT, splitHostPort } from '../../io/manager-client.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import type { ClusterMember } from '../cluster-member.ts';
import { LocalApiError } from '../common/local-api-error.ts';
import type { ChosenAddresses } from '../common/swarm-addresses.ts';
import type { Identity } from '../files/identity.ts';
import type { HostOptions } from '../host-options.ts';
import { isRefusal, type ManagerRequests } from '../session/manager-requests.ts';
import type { ManagerHost } from './manager-host.ts';
import type { ManagerHostOptions } from './manager-lifecycle.ts';
import type { ManagerCondition } from './store-maintenance.ts';

/** Timeout for the managers to let a host in. The command line waits longer, so that it gets the reason. */
const INVITATION_TIMEOUT_MS = 60_000;
const INVITATION_RETRY_MS = 1_000;

/** Loaded on demand: most nodes manage nothing. */
export function loadManager(): Promise<typeof import('./manager-host.ts')> {
  return import('./manager-host.ts');
}

/**
 * What a manager of this host is given.
 *
 * @param member - This host in its cluster; undefined while a new cluster has no node yet.
 */
export function managerOptions(
  { hostname, stateDirectory, runDirectory }: HostOptions,
  log: Log,
  { underlay, listenAddress }: ChosenAddresses,
  member: () => ClusterMember | undefined,
): ManagerHostOptions {
  const required = (): ClusterMember => {
    const present = member();
    invariant(present !== undefined, 'only a host in a cluster proves who it is');
    return present;
  };
  return {
    log,
    hostname,
    stateDirectory,
    runDirectory,
    listen: listenOn(listenAddress, underlay),
    advertiseAddress: underlay.address,
    nodeId: () => member()?.identity.nodeId,
    clusterId: () => member()?.identity.clusterId,
    trust: () => required().certificate.identity,
    addressOf: (nodeId) => member()?.node?.peers.addressOf(nodeId),
    invitation: (signal) => untilInvited(required().requests, log, signal),
    onStanding: () => member()?.node?.session.managerChanged(),
    recovery: () => member()?.recovery,
    taskLogs: (taskId, options) => member()?.node?.taskLogs(taskId, options),
    portHolders: async (ports) => await (member()?.node?.portHolders(ports) ?? portHolders(ports)),
  };
}

/**
 * Makes a host the manager that it is to be, or none.
 *
 * @param manager - What it is now.
 * @param ending - There is no use any more in waiting for others.
 * @returns what it is from now on
 * @throws {Error} if the other managers cannot let it in yet
 */
export async function followRole(
  manager: ManagerHost | undefined,
  options: ManagerHostOptions,
  { role, nodeId }: Pick<Identity, 'role' | 'nodeId'>,
  ending: AbortSignal,
): Promise<ManagerHost | undefined> {
  if ((role === 'manager') === (manager !== undefined)) return manager;
  const { log } = options;
  if (manager !== undefined) {
    log.info({}, 'this node is no manager any more');
    await manager.leave();
    return undefined;
  }
  const { ManagerHost } = await loadManager();
  const entered = await ManagerHost.enter(options, nodeId, ending);
  log.info({}, 'this node is a manager');
  return entered;
}

/**
 * Waits until the other managers can let this one in: etcd takes one after the other, and some time for each.
 *
 * @param signal - Nobody waits for it any more.
 * @throws its reason, or why the managers refuse
 */
export async function untilInvited(
  requests: ManagerRequests,
  log: Log,
  signal: AbortSignal,
): Promise<unknown> {
  const deadlineMs = SYSTEM_CLOCK.nowMs() + INVITATION_TIMEOUT_MS;
  for (;;) {
    try {
      return await abortable(requests.invitation(), signal);
    } catch (error) {
      if (error instanceof HttpError && isRefusal(error)) throw error;
      if (signal.aborted || SYSTEM_CLOCK.nowMs() > deadlineMs) throw error;
      log.info({ error: String(error) }, 'the managers are asked again to let this one in');
      await abortable(delay(INVITATION_RETRY_MS), signal);
    }
  }
}

/** Where a manager listens. All addresses means those of the family that it advertises, at least. */
function listenOn(
  text: string,
  { address }: Underlay,
): { readonly host: string; readonly port: number } {
  const { host, port } = splitHostPort(text, MANAGER_PORT);
  return { host: host === '0.0.0.0' && address.includes(':') ? '::' : host, port };
}

/** @throws the refusal of a manager that leaves without force, in the engine's words (moby `daemon/cluster/swarm.go`) */
export function leavingManager(manager: ManagerHost): LocalApiError {
  const consequence =
    manager.managers === 1
      ? 'Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message.'
      : 'The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.';
  return new LocalApiError(
    503,
    `You are attempting to leave the swarm on a node that is participating as a manager. ${consequence}`,
  );
}

/** Says that a promoted node is no manager yet, and why. @returns undefined if no promotion is under way */
export function promotionText(standing: ManagerCondition | undefined): string | undefined {
  if (standing?.state !== 'starting') return undefined;
  return `The manager of this node is starting: ${standing.reason ?? 'try again in a moment'}`;
}
