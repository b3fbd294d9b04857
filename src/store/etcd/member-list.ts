import type { Log } from '../../core/capabilities.ts';
import type { EtcdClient } from './etcd-client.ts';
import { EtcdError, type EtcdRefusal } from './etcd-error.ts';
import type { EtcdMember as MemberEntry } from './etcd-protocol.ts';
import { nameOfPeerUrl, peerUrl } from './peer-socket.ts';

export interface ListedMember {
  readonly id: string;
  readonly name: string;
  /** True if the etcd member has started at least once, and therefore has data. */
  readonly hasStarted: boolean;
  /** True if the etcd member replicates the Raft log but cannot vote yet. */
  readonly isLearner: boolean;
}

/** Result of an attempt to add an etcd member with {@link MemberList.invite}. */
export type Invitation =
  /** The new etcd member was added, and must start in the mode `{ kind: 'join', members }`. */
  | { readonly kind: 'invited'; readonly members: readonly string[] }
  /** The member joined earlier and must restart from its data. If that is lost, remove it. */
  | { readonly kind: 'member' }
  /** Another member is joining, is down or was recently down. Retry in a second. */
  | { readonly kind: 'busy'; readonly reason: string };

/** Error codes with which etcd temporarily refuses a membership change. */
const TEMPORARY_REFUSALS: ReadonlySet<EtcdRefusal> = new Set([
  'TOO_MANY_LEARNERS',
  'LEARNER_NOT_READY',
  'UNHEALTHY',
]);

export interface MemberListDeps {
  readonly client: EtcdClient;
  readonly log: Log;
  /** Receives true after a change, and false if etcd refuses one because a member seems down. */
  readonly noteHealth?: (isHealthy: boolean) => void;
}

/**
 * Membership operations on the etcd cluster. All operations are safe to retry, and several managers
 * may run them concurrently. Every call may fail with the `StoreError` STORE_NO_QUORUM.
 */
export class MemberList {
  readonly #client: EtcdClient;
  readonly #log: Log;
  readonly #noteHealth: (isHealthy: boolean) => void;

  constructor({ client, log, noteHealth = () => {} }: MemberListDeps) {
    this.#client = client;
    this.#log = log;
    this.#noteHealth = noteHealth;
  }

  /** Returns all etcd members, sorted by name. */
  async list(): Promise<readonly ListedMember[]> {
    const { members } = await this.#client.call('Cluster/MemberList', {});
    return members.map(toListedMember).sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /**
   * Adds a new etcd member as a learner. No other member can join until the learner is promoted.
   * {@link MemberList.retain} removes a learner that never starts.
   */
  async invite(name: string): Promise<Invitation> {
    const known = (await this.list()).find((member) => member.name === name);
    if (known?.hasStarted === true) return { kind: 'member' };
    if (known === undefined) {
      const request = { peerURLs: [peerUrl(name)], isLearner: true };
      const reason = await this.#tryChange(async () => {
        await this.#client.call('Cluster/MemberAdd', request);
      });
      if (reason !== undefined) return { kind: 'busy', reason };
    }
    return { kind: 'invited', members: (await this.list()).map((member) => member.name) };
  }

  /** Promotes etcd learners that have caught up with the leader. Returns their names. */
  async promote(): Promise<readonly string[]> {
    const promoted: string[] = [];
    for (const { id, name, isLearner, hasStarted } of await this.list()) {
      if (!isLearner || !hasStarted) continue;
      const reason = await this.#tryChange(async () => {
        await this.#client.call('Cluster/MemberPromote', { ID: id });
      });
      if (reason === undefined) promoted.push(name);
    }
    return promoted;
  }

  /** Removes all members that are not in `names`, as {@link remove} does. */
  async retain(names: ReadonlySet<string>): Promise<readonly string[]> {
    return await this.#removeAll(planRemovals(await this.list(), names));
  }

  /** Removes members if the quorum stays. Returns those refused for now; retry in a second. */
  async remove(names: ReadonlySet<string>): Promise<readonly string[]> {
    const members = await this.list();
    const kept = members.map(({ name }) => name).filter((name) => !names.has(name));
    return await this.#removeAll(planRemovals(members, new Set(kept)));
  }

  async #removeAll(members: readonly ListedMember[]): Promise<readonly string[]> {
    const left: string[] = [];
    for (const { id, name } of members) {
      const reason = await this.#tryChange(async () => {
        await this.#client.call('Cluster/MemberRemove', { ID: id });
      });
      if (reason === undefined) this.#log.info({ name }, 'a member of etcd is removed');
      else left.push(name);
    }
    return left;
  }

  /**
   * Moves Raft leadership away from a member that is about to stop, to avoid an election.
   * `endpoint` is one of the client's. Returns true if that member no longer leads.
   */
  async handOver(endpoint: string): Promise<boolean> {
    const { leader, header } = await this.#client.callAt(endpoint, 'Maintenance/Status', {});
    if (leader !== header.memberId) return true;
    for (const { id, name, isLearner } of await this.list()) {
      if (id === leader || isLearner) continue;
      try {
        await this.#client.callAt(endpoint, 'Maintenance/MoveLeader', { targetID: id });
        return true;
      } catch (error) {
        this.#log.debug({ error, name }, 'a member of etcd cannot take the leadership');
      }
    }
    return false;
  }

  /** Returns the reason for a temporary refusal. A permanent one throws an `EtcdError`. */
  async #tryChange(change: () => Promise<void>): Promise<string | undefined> {
    try {
      await change();
      this.#noteHealth(true);
      return undefined;
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error;
      const { code } = error.detail;
      // These refusals mean that an earlier attempt of the call took effect.
      if (['MEMBER_EXISTS', 'MEMBER_NOT_FOUND', 'NOT_A_LEARNER'].includes(code)) return undefined;
      if (!TEMPORARY_REFUSALS.has(code)) throw error;
      if (code === 'UNHEALTHY') this.#noteHealth(false);
      this.#log.debug({ error }, 'members of etcd cannot change yet');
      return error.message;
    }
  }
}

/**
 * Returns the etcd members to remove: those not in `kept`, learners first. Returns only learners if
 * `kept` has no voting member, because the cluster state would be lost.
 */
export function planRemovals(
  members: readonly ListedMember[],
  kept: ReadonlySet<string>,
): readonly ListedMember[] {
  const unwanted = members.filter(({ name }) => !kept.has(name));
  const learners = unwanted.filter(({ isLearner }) => isLearner);
  const hasVoter = members.some(({ name, isLearner }) => !isLearner && kept.has(name));
  return hasVoter ? [...learners, ...unwanted.filter(({ isLearner }) => !isLearner)] : learners;
}

function toListedMember({ ID, name, peerURLs, isLearner }: MemberEntry): ListedMember {
  const [url = ''] = peerURLs;
  return { id: ID, name: nameOfPeerUrl(url), hasStarted: name !== '', isLearner };
}
