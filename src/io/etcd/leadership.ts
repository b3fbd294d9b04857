import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import type { Json } from '../../core/store.ts';
import { StoreError } from '../../core/store-error.ts';
import { SYSTEM_CLOCK, systemSchedule } from '../system.ts';
import type { EtcdClient } from './etcd-client.ts';
import type { Int64, KeyValue } from './etcd-protocol.ts';

/** Between attempts while etcd does not answer. */
const RETRY_MS = 200;

/** One leader's time: it ends when somebody else takes the key, or nobody has it. */
export interface Term {
  /** etcd's whole key. */
  readonly key: string;
  /** etcd's revision when it was taken. */
  readonly revision: number;
}

/** Who leads, as one candidate knows it. */
export type LeadershipState =
  /** This candidate. `EtcdStore.fence` takes the term. */
  | { readonly kind: 'leading'; readonly term: Term }
  | { readonly kind: 'following'; readonly leader: Json; readonly term: Term }
  /** Nobody, or it is not known. */
  | { readonly kind: 'none' };

export interface LeadershipOptions {
  readonly client: EtcdClient;
  /** The key is `PREFIXleader`. */
  readonly prefix: string;
  /** What the others learn of this candidate when it leads. */
  readonly value: Json;
  readonly log: Log;
  /** Called with each change, at once: who no longer leads must not act as if he did. */
  readonly onChange: (state: LeadershipState) => void;
}

/**
 * A candidate for the leadership of a cluster. Of all with the same prefix one leads: whose lease the key in etcd
 * depends on. It steps down by itself when it cannot renew that. Whoever is slow to notice that he was deposed is
 * kept from writing by the term (see `EtcdStore.fence`).
 */
export class Leadership {
  readonly #options: LeadershipOptions;
  readonly #key: string;
  #state: LeadershipState = { kind: 'none' };
  /** etcd's revision of the newest that is known of the key. */
  #seen = 0;
  /** The key's revision at which it may be taken: 0 if it is not there. Undefined while another candidate leads. */
  #vacancy: number | undefined;
  #lease: LeaseKeepalive | undefined;
  /**
   * Earlier leases of this candidate: a key that depends on one is as good as gone. It can appear late, when etcd
   * comes back. BOUNDED by the attempts since somebody led.
   */
  readonly #spentLeases = new Set<Int64>();
  /** After it has resigned a candidate lets the others go first. */
  #standsBackUntilMs = 0;
  #lastAttempt: Promise<void> = Promise.resolve();
  #cancelCampaign: () => void = () => {};
  #endWatch: () => void = () => {};
  #isClosed = false;

  /** Begins to follow, and to stand as a candidate whenever nobody leads. */
  constructor(options: LeadershipOptions) {
    this.#options = options;
    this.#key = `${options.prefix}leader`;
    void this.#follow();
  }

  /** Who leads, as far as is known. */
  get state(): LeadershipState {
    return this.#state;
  }

  /**
   * Takes the leadership from a leader that is dead, as the caller has found out: without waiting for its lease.
   *
   * @param term - Of that leader. If somebody else leads by now, nothing happens.
   * @returns whether this candidate leads
   * @throws {StoreError} STORE_NO_QUORUM, STORE_CLOSED
   * @throws {EtcdError} if etcd refuses it, such as for want of space
   */
  async takeOver(term: Term): Promise<boolean> {
    await this.#take(term.revision);
    return this.#isLeading();
  }

  /**
   * Lets somebody else lead, at once if there is another candidate. This one stands again after a while if
   * nobody does. Resolves when the others know, or etcd does not answer.
   */
  async resign(): Promise<void> {
    if (this.#state.kind !== 'leading') return;
    this.#standsBackUntilMs = SYSTEM_CLOCK.nowMs() + LEASE_TTL_MS;
    this.#become({ kind: 'none' });
    await this.#endLease();
  }

  /** Resigns, and stands no more. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#endWatch();
    this.#cancelCampaign();
    await this.resign();
  }

  /** Reads who leads, and watches the key from there. Never rejects. */
  async #follow(): Promise<void> {
    this.#endWatch();
    const { client } = this.#options;
    const key = Buffer.from(this.#key);
    while (!this.#isClosed) {
      try {
        const { kvs, header } = await client.call('KV/Range', { key });
        if (this.#isClosed) return;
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
        this.#options.log.debug({ error }, 'who leads is not known yet');
        await delay(RETRY_MS);
      }
    }
  }

  /** Heeds what the key was at `revision`, unless it is known better. */
  #observe(revision: number, kv: KeyValue | undefined): void {
    if (revision <= this.#seen || this.#isClosed) return;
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
    else this.#become({ kind: 'following', leader: JSON.parse(kv.value.toString()), term });
  }

  /** Resolves when etcd has taken it back, or does not answer. */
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

  /** Nobody leads: tries to take the key, if it still is at `vacancy` then. */
  #stand(vacancy: number): void {
    this.#vacancy = vacancy;
    this.#become({ kind: 'none' });
    this.#cancelCampaign();
    if (this.#isClosed) return;
    const atMs = Math.max(SYSTEM_CLOCK.nowMs(), this.#standsBackUntilMs);
    this.#cancelCampaign = systemSchedule(atMs, () => void this.#campaign(vacancy));
  }

  /** Never rejects. */
  async #campaign(vacancy: number): Promise<void> {
    while (this.#vacancy === vacancy && !this.#isClosed) {
      try {
        await this.#take(vacancy);
      } catch (error) {
        if (isClosed(error)) return;
        this.#options.log.debug({ error }, 'cannot stand as a candidate yet');
        await delay(RETRY_MS);
      }
    }
  }

  /**
   * Takes the key if it is at `revision` still. One attempt after the other: each has a lease of its own.
   *
   * @throws {StoreError} STORE_NO_QUORUM, STORE_CLOSED
   */
  #take(revision: number): Promise<void> {
    const attempt = this.#lastAttempt.then(() => this.#tryToTake(revision));
    this.#lastAttempt = attempt.catch(() => {});
    return attempt;
  }

  async #tryToTake(revision: number): Promise<void> {
    if (this.#isLeading()) return;
    const { client, value } = this.#options;
    const lease = await LeaseKeepalive.grant(client, () => this.#lost(lease));
    // Known before the key is: the watch may tell of it before the answer comes.
    this.#lease = lease;
    const key = Buffer.from(this.#key);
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

  /** Could not renew its lease: the key may be there still, but nobody leads by it. */
  #lost(lease: LeaseKeepalive): void {
    if (lease !== this.#lease) return;
    void this.#endLease();
    if (this.#state.kind === 'leading') this.#stand(this.#state.term.revision);
  }
}

/** Whether somebody has closed the client. */
function isClosed(error: unknown): boolean {
  return error instanceof StoreError && error.detail.code === 'STORE_CLOSED';
}

function termOf(state: LeadershipState): number | undefined {
  return state.kind === 'none' ? undefined : state.term.revision;
}

/**
 * How long a lease lives without renewal: longer than etcd needs for a new leader of its own, some 3 s, so that
 * nothing changes above; and no longer, for that is how long nobody leads after a leader that nobody declares dead.
 */
const TTL_S = 5;
/** The same for others to count with. */
export const LEASE_TTL_MS: number = TTL_S * 1_000;
/** Who gives a lease back waits no longer for an answer: it is soon over by itself. */
const REVOKE_TIMEOUT_MS = 2_000;
/** There are three renewals in the life of a lease. */
const RENEW_MS = LEASE_TTL_MS / 3;

/**
 * A lease of etcd that is renewed until it is given back. It is over here before it is in etcd: by this host's
 * monotonic clock, counted from when the last renewal was sent.
 */
export class LeaseKeepalive {
  readonly id: Int64;
  readonly #client: EtcdClient;
  readonly #onLost: () => void;
  #isOver = false;
  #cancelExpiry: () => void = () => {};
  #cancelRenewal: () => void = () => {};

  /**
   * Asks etcd for a lease.
   *
   * @param onLost - Called if it is over before it was given back.
   * @throws {StoreError} STORE_NO_QUORUM, STORE_CLOSED
   */
  static async grant(client: EtcdClient, onLost: () => void): Promise<LeaseKeepalive> {
    const sentAtMs = SYSTEM_CLOCK.nowMs();
    const { ID } = await client.call('Lease/LeaseGrant', { TTL: TTL_S });
    const lease = new LeaseKeepalive(client, ID, onLost);
    lease.#renewed(sentAtMs);
    return lease;
  }

  private constructor(client: EtcdClient, id: Int64, onLost: () => void) {
    this.id = id;
    this.#client = client;
    this.#onLost = onLost;
  }

  /** Gives it back, with all keys that depend on it. Resolves when etcd has done so, or does not answer. */
  async end(): Promise<void> {
    this.#stop();
    const options = { timeoutMs: REVOKE_TIMEOUT_MS };
    await this.#client.call('Lease/LeaseRevoke', { ID: this.id }, options).catch(() => {});
  }

  #stop(): void {
    this.#isOver = true;
    this.#cancelExpiry();
    this.#cancelRenewal();
  }

  #lose(): void {
    this.#stop();
    this.#onLost();
  }

  #renewed(sentAtMs: number): void {
    this.#cancelExpiry();
    this.#cancelExpiry = systemSchedule(sentAtMs + LEASE_TTL_MS, () => this.#lose());
    this.#renewAt(sentAtMs + RENEW_MS);
  }

  #renewAt(atMs: number): void {
    this.#cancelRenewal = systemSchedule(atMs, () => void this.#renew());
  }

  /** Never rejects. */
  async #renew(): Promise<void> {
    const sentAtMs = SYSTEM_CLOCK.nowMs();
    const isThere = await this.#client.renewLease(this.id, LEASE_TTL_MS).catch(() => undefined);
    if (this.#isOver) return;
    if (isThere === true) this.#renewed(sentAtMs);
    else if (isThere === false) this.#lose();
    else this.#renewAt(sentAtMs + RENEW_MS);
  }
}
