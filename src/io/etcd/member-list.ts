import type { Log } from '../../core/capabilities.ts';
import type { EtcdClient } from './etcd-client.ts';
import { EtcdError, type EtcdRefusal } from './etcd-error.ts';
import type { EtcdMember as MemberEntry } from './etcd-protocol.ts';
import { nameOfPeerUrl, peerUrl } from './peer-socket.ts';

/** A member of the cluster, as the others know it. */
export interface ListedMember {
  readonly id: string;
  readonly name: string;
  /** It was started once: it has data. */
  readonly hasStarted: boolean;
  /** It follows, and has no vote yet. */
  readonly isLearner: boolean;
}

/** What becomes of an invitation. */
export type Invitation =
  /** It is to start with `{ kind: 'join', members }`. */
  | { readonly kind: 'invited'; readonly members: readonly string[] }
  /** It has joined before, and is to go on with its data; if these are lost, remove it first. */
  | { readonly kind: 'member' }
  /** Not yet: another one is about to join, or a member is down or was a moment ago. Ask again in a second. */
  | { readonly kind: 'busy'; readonly reason: string };

/** Why members cannot change now, though they may later. */
const PASSING: ReadonlySet<EtcdRefusal> = new Set([
  'TOO_MANY_LEARNERS',
  'LEARNER_NOT_READY',
  'UNHEALTHY',
]);

/** Dependencies of {@link MemberList}. */
export interface MemberListDeps {
  readonly client: EtcdClient;
  readonly log: Log;
  /** Called when etcd makes a change, and when it refuses one because it counts a member as down. */
  readonly noteHealth?: (isHealthy: boolean) => void;
}

/**
 * Who belongs to the cluster of etcd. All can be called again after a failure, and by several managers at once.
 * Every call may fail with a `StoreError` STORE_NO_QUORUM.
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

  /** All members, by name. */
  async list(): Promise<readonly ListedMember[]> {
    const { members } = await this.#client.call('Cluster/MemberList', {});
    return members.map(toRosterMember).sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /**
   * Makes room for a new member, which has no vote until it was promoted. No other one can join until then: see
   * {@link MemberList.retain} for one that never comes.
   */
  async invite(name: string): Promise<Invitation> {
    const known = (await this.list()).find((member) => member.name === name);
    if (known?.hasStarted === true) return { kind: 'member' };
    if (known === undefined) {
      const request = { peerURLs: [peerUrl(name)], isLearner: true };
      const reason = await this.#unlessPassing(async () => {
        await this.#client.call('Cluster/MemberAdd', request);
      });
      if (reason !== undefined) return { kind: 'busy', reason };
    }
    return { kind: 'invited', members: (await this.list()).map((member) => member.name) };
  }

  /** Gives votes to learners that have caught up. @returns whose names */
  async promote(): Promise<readonly string[]> {
    const promoted: string[] = [];
    for (const { id, name, isLearner, hasStarted } of await this.list()) {
      if (!isLearner || !hasStarted) continue;
      const reason = await this.#unlessPassing(async () => {
        await this.#client.call('Cluster/MemberPromote', { ID: id });
      });
      if (reason === undefined) promoted.push(name);
    }
    return promoted;
  }

  /**
   * Removes all members that are not among `names`, as far as the others remain able to do their work.
   *
   * @returns who is still there and should not be: ask again in a second
   */
  async retain(names: ReadonlySet<string>): Promise<readonly string[]> {
    return await this.#removeAll(planRemovals(await this.list(), names));
  }

  /** Removes the named members, with the same care and result as {@link MemberList.retain}. */
  async remove(names: ReadonlySet<string>): Promise<readonly string[]> {
    const members = await this.list();
    const kept = members.map(({ name }) => name).filter((name) => !names.has(name));
    return await this.#removeAll(planRemovals(members, new Set(kept)));
  }

  async #removeAll(members: readonly ListedMember[]): Promise<readonly string[]> {
    const left: string[] = [];
    for (const { id, name } of members) {
      const reason = await this.#unlessPassing(async () => {
        await this.#client.call('Cluster/MemberRemove', { ID: id });
      });
      if (reason === undefined) this.#log.info({ name }, 'a member of etcd is removed');
      else left.push(name);
    }
    return left;
  }

  /**
   * Hands the leadership of a member that is about to stop to another one: nobody waits for an election then.
   *
   * @param endpoint - Where that member answers: one of the client's.
   * @returns whether it leads no more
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

  /** @returns why it did not work, if it may later @throws {EtcdError} if it never will */
  async #unlessPassing(change: () => Promise<void>): Promise<string | undefined> {
    try {
      await change();
      this.#noteHealth(true);
      return undefined;
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error;
      const { code } = error.detail;
      // A call that was sent again has been done before.
      if (['MEMBER_EXISTS', 'MEMBER_NOT_FOUND', 'NOT_A_LEARNER'].includes(code)) return undefined;
      if (!PASSING.has(code)) throw error;
      if (code === 'UNHEALTHY') this.#noteHealth(false);
      this.#log.debug({ error }, 'members of etcd cannot change yet');
      return error.message;
    }
  }
}

/**
 * Whom to remove, in this order, so that those who are `kept` remain.
 *
 * @returns nobody with a vote if none of those who are kept has one: the state would be lost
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

function toRosterMember({ ID, name, peerURLs, isLearner }: MemberEntry): ListedMember {
  const [url = ''] = peerURLs;
  return { id: ID, name: nameOfPeerUrl(url), hasStarted: name !== '', isLearner };
}
