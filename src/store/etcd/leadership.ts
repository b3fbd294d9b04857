import type { Log } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';
import { Serial } from '../../core/serial.ts';
import type { Json } from '../../core/store.ts';
import { StoreError } from '../../core/store-error.ts';
import { SYSTEM_CLOCK, systemScope } from '../../io/system.ts';
import type { EtcdClient } from './etcd-client.ts';
import type { Int64, KeyValue } from './etcd-protocol.ts';
import { HOLD_MS, isAbandoned, LeaseKeepalive } from './lease-keepalive.ts';

/** Delay between attempts to read or acquire the leader key while etcd is unavailable. */
const RETRY_MS = 200;
/** Interval between checks of the lease of a leader that this manager does not hear. */
const CHECK_MS = 250;
/** Time after a sign of life in which a leader's lease needs no check. */
const TRUST_MS = 2_000;

/** Term of one manager as leader. It ends when the leader key is overwritten or deleted. */
export interface Term {
  /** Full name of the etcd key that identifies the leader. */
  readonly key: string;
  /** Revision at which the leader wrote the leader key to etcd. */
  readonly revision: number;
}

/** State of the leader election, as seen by one manager. */
export type LeadershipState =
  /** Pass the term to `EtcdStore.fence`, so that writes fail once it ends. */
  | { readonly kind: 'leading'; readonly term: Term }
  | { readonly kind: 'following'; readonly leader: Json; readonly term: Term }
  /** No leader exists, or the leader is unknown. */
  | { readonly kind: 'none' };

export interface LeadershipOptions {
  readonly client: EtcdClient;
  /** Prefix of the cluster's etcd keys. The leader key is this prefix followed by `leader`. */
  readonly prefix: string;
  /** Value of the leader key while this manager leads. The other managers read it. */
  readonly value: Json;
  readonly log: Log;
  /** Called synchronously at each change, so that a deposed leader stops acting at once. */
  readonly onChange: (state: LeadershipState) => void;
  /** See {@link KeepaliveOptions.isUnrivaled}. If absent, a leader needs every renewal in time. */
  readonly isUnrivaled?: (timeoutMs: number) => Promise<boolean>;
}

/**
 * Candidate in a leader election among managers with the same etcd key prefix. The leader is the
 * candidate whose etcd lease is attached to the leader key. The leader steps down when it loses
 * the lease. Fencing blocks writes from a deposed leader that has not noticed yet (see
 * `EtcdStore.fence`).
 */
export class Leadership {
  readonly #options: LeadershipOptions;
  readonly #key: string;
  #state: LeadershipState = { kind: 'none' };
  /** Latest etcd revision at which this manager has observed the leader key. */
  #seen = 0;
  /** Revision of the leader key to swap against: 0 if absent, undefined while one leads. */
  #vacancy: number | undefined;
  #lease: LeaseKeepalive | undefined;
  /** Time of the next check of the followed leader's lease. */
  #checkAtMs = 0;
  /**
   * IDs of the etcd leases from this manager's earlier attempts to become leader. A delayed write
   * can still attach the leader key to such a lease. The manager then treats the leadership as
   * vacant. The set is BOUNDED by the election attempts since the last leader.
   */
  readonly #spentLeases = new Set<Int64>();
  /** End of the pause after resigning, which lets the other managers win first. */
  #standsBackUntilMs = 0;
  readonly #attempts = new Serial();
  #cancelCampaign: () => void = () => {};
  #endWatch: () => void = () => {};
  readonly #scope: Scope;

  /** Starts watching the leader key, and campaigns whenever there is no leader. */
  constructor(options: LeadershipOptions) {
    this.#options = options;
    this.#key = `${options.prefix}leader`;
    this.#scope = systemScope(options.log);
    void this.#follow();
  }

  get state(): LeadershipState {
    return this.#state;
  }

  /**
   * Replaces a leader that is known to be dead, without waiting for its lease. Has no
   * effect if `term` has ended. Returns true if this manager now leads. Throws as {@link
   * EtcdClient.call} does.
   */
  async takeOver(term: Term): Promise<boolean> {
    await this.#take(term.revision);
    return this.#isLeading();
  }

  /**
   * Records that the followed leader has just shown that it is alive. It then keeps its place
   * without renewals, which a member with a stalled disk does not accept.
   */
  recordPulse(): void {
    this.#checkAtMs = SYSTEM_CLOCK.nowMs() + TRUST_MS;
  }

  /**
   * Steps down so that another candidate can take over immediately. This candidate campaigns again
   * after {@link HOLD_MS} if there is still no leader. Resolves when etcd has revoked the lease or
   * the request has timed out.
   */
  async resign(): Promise<void> {
    if (this.#state.kind !== 'leading') return;
    this.#standsBackUntilMs = SYSTEM_CLOCK.nowMs() + HOLD_MS;
    this.#become({ kind: 'none' });
    await this.#endLease();
  }

  /** Resigns as leader and stops campaigning for leadership. */
  async close(): Promise<void> {
    void this.#scope.close();
    this.#endWatch();
    await this.resign();
  }

  /** Reads the leader key from etcd, then watches the key for later changes. Never rejects. */
  async #follow(): Promise<void> {
    this.#endWatch();
    const { client } = this.#options;
    const key = Buffer.from(this.#key);
    while (!this.#scope.isClosed) {
      try {
        const { kvs, header } = await client.call('KV/Range', { key });
        if (this.#scope.isClosed) return;
        const revision = Number(header.revision);
        this.#endWatch = client.watch({
          key,
          afterRevision: revision,
          onChange: (at, events) => {
            const last = events.at(-1);
            this.#observe(at, last?.type === 'PUT' ? last.kv : undefined);
          },
          onCompacted: () => void this.#follow(),
        });
        return this.#observe(revision, kvs[0]);
      } catch (error) {
        if (isClosed(error)) return;
        this.#options.log.debug({ error }, 'cannot read the leader key yet');
        await this.#scope.pause(RETRY_MS);
      }
    }
  }

  /** Takes over the leader key as of `revision`, unless a later revision is already known. */
  #observe(revision: number, kv: KeyValue | undefined): void {
    if (revision <= this.#seen || this.#scope.isClosed) return;
    this.#seen = revision;
    const term = { key: this.#key, revision: Number(kv?.modRevision ?? 0) };
    const isOurs = kv !== undefined && kv.lease === this.#lease?.id;
    if (!isOurs) void this.#endLease();
    if (kv === undefined || this.#spentLeases.has(kv.lease)) {
      this.#stand(term.revision);
      return;
    }
    this.#vacancy = undefined;
    this.#spentLeases.clear();
    this.#standsBackUntilMs = 0;
    if (isOurs) this.#become({ kind: 'leading', term });
    else {
      this.#become({ kind: 'following', leader: JSON.parse(kv.value.toString()), term });
      void this.#watchLease(kv.lease, term);
    }
  }

  /** Campaigns once the followed leader is silent and has abandoned its lease. Never rejects. */
  async #watchLease(id: Int64, term: Term): Promise<void> {
    const state = this.#state;
    const isFollowed = (): boolean => state === this.#state && !this.#scope.isClosed;
    const isDue = (): boolean => isFollowed() && SYSTEM_CLOCK.nowMs() >= this.#checkAtMs;
    this.recordPulse();
    while (isFollowed()) {
      const isOver = isDue() && (await isAbandoned(this.#options.client, id).catch(() => false));
      if (isOver && isDue()) return this.#stand(term.revision);
      await this.#scope.pause(Math.max(CHECK_MS, this.#checkAtMs - SYSTEM_CLOCK.nowMs()));
    }
  }

  /** Revokes the current lease. Resolves when etcd confirms or the request times out. */
  async #endLease(): Promise<void> {
    const lease = this.#lease;
    if (lease === undefined) return;
    this.#lease = undefined;
    this.#spentLeases.add(lease.id);
    await lease.end();
  }

  #become(state: LeadershipState): void {
    const isSame = termOf(state) === termOf(this.#state);
    this.#state = state;
    if (!isSame) this.#options.onChange(state);
  }

  #isLeading(): boolean {
    return this.#state.kind === 'leading';
  }

  /** Records that nobody leads, and schedules a campaign for the key's revision `vacancy`. */
  #stand(vacancy: number): void {
    this.#vacancy = vacancy;
    this.#become({ kind: 'none' });
    this.#cancelCampaign();
    const delayMs = Math.max(0, this.#standsBackUntilMs - SYSTEM_CLOCK.nowMs());
    this.#cancelCampaign = this.#scope.after(delayMs, () => void this.#campaign(vacancy));
  }

  /** Tries to acquire the leader key until this or another manager leads. Never rejects. */
  async #campaign(vacancy: number): Promise<void> {
    while (this.#vacancy === vacancy && !this.#scope.isClosed) {
      try {
        await this.#take(vacancy);
      } catch (error) {
        if (isClosed(error)) return;
        this.#options.log.debug({ error }, 'cannot campaign for leadership yet');
        await this.#scope.pause(RETRY_MS);
      }
    }
  }

  /** Acquires the key if it is at `revision`. Attempts run in turn, each with its own lease. */
  #take(revision: number): Promise<void> {
    return this.#attempts.run(() => this.#tryToTake(revision));
  }

  async #tryToTake(revision: number): Promise<void> {
    if (this.#isLeading()) return;
    const { client, value, isUnrivaled = async () => false } = this.#options;
    const key = Buffer.from(this.#key);
    const onLost = (): void => this.#lost(lease);
    const lease = await LeaseKeepalive.grant({ client, key, isUnrivaled, onLost });
    // Remember the lease first, because the watch event may arrive before the write's response.
    this.#lease = lease;
    const text = Buffer.from(JSON.stringify(value));
    const read = { requestRange: { key } };
    try {
      const { header, responses } = await client.call('KV/Txn', {
        compare: [{ target: 'MOD', key, modRevision: revision }],
        success: [{ requestPut: { key, value: text, lease: lease.id } }, read],
        failure: [read],
      });
      this.#observe(Number(header.revision), responses.at(-1)?.responseRange?.kvs[0]);
    } finally {
      if (this.#lease === lease && !this.#isLeading()) void this.#endLease();
    }
  }

  /** Steps down after a failed renewal. The key may still exist, but counts as vacant. */
  #lost(lease: LeaseKeepalive): void {
    if (lease !== this.#lease) return;
    void this.#endLease();
    if (this.#state.kind === 'leading') this.#stand(this.#state.term.revision);
  }
}

function isClosed(error: unknown): boolean {
  return error instanceof StoreError && error.detail.code === 'STORE_CLOSED';
}

function termOf(state: LeadershipState): number | undefined {
  return state.kind === 'none' ? undefined : state.term.revision;
}
