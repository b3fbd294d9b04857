import { SYSTEM_CLOCK, systemSchedule } from '../../io/system.ts';
import type { EtcdClient } from './etcd-client.ts';
import { EtcdError } from './etcd-error.ts';
import type { Int64 } from './etcd-protocol.ts';

/**
 * Time for which a renewal keeps a manager the leader. It exceeds etcd's own election time of about
 * 3 s. A longer time would delay the failover from a leader that no other manager has reached.
 */
export const HOLD_MS = 5_000;
/** Interval between renewals of the leader's etcd lease. */
const RENEW_MS = HOLD_MS / 3;
const RENEW_MS_MIN = 200;
/** Round trips by which a renewal starts earlier, which leaves room for a second attempt. */
const RENEW_ROUND_TRIPS = 3;
/** A short timeout suffices, because the lease soon counts as abandoned anyway. */
const REVOKE_TIMEOUT_MS = 2_000;
/** Time without a completed read after which etcd's disk counts as hung, and no longer as slow. */
const STALL_MS_MAX = 15_000;
/** TTL of the lease in etcd. A member whose disk stalls blocks renewals, but still ends leases. */
const TTL_S = (STALL_MS_MAX + HOLD_MS) / 1_000;
/** Timeout of the check whether etcd only stalls. It ends before the holder would give up. */
const CHECK_MS = 1_000;

export interface KeepaliveOptions {
  readonly client: EtcdClient;
  /** Key whose reads show that etcd makes progress. */
  readonly key: Buffer;
  /** Checks that the host is not cut off, and has no successor. Must not reject. */
  readonly isUnrivaled: (timeoutMs: number) => Promise<boolean>;
  /** Called if the lease is lost before it is revoked. */
  readonly onLost: () => void;
}

/** Checks whether a lease has had no renewal for {@link HOLD_MS}. Throws as `EtcdClient.call` does. */
export async function isAbandoned(client: EtcdClient, id: Int64): Promise<boolean> {
  const { TTL, grantedTTL } = await client.call('Lease/LeaseTimeToLive', { ID: id });
  return Number(TTL) < Number(grantedTTL) - HOLD_MS / 1_000;
}

/**
 * Keepalive that renews an etcd lease until the lease is revoked. This host measures {@link HOLD_MS}
 * on its monotonic clock, from the moment it sent the last successful renewal. A host that is cut off
 * therefore gives up before the lease counts as abandoned.
 *
 * While disks stall, etcd may answer no renewal. The holder then keeps the lease for up to
 * {@link STALL_MS_MAX}. That limit also applies if renewals succeed, because a member with a hung
 * disk can still answer them.
 */
export class LeaseKeepalive {
  readonly id: Int64;
  readonly #options: KeepaliveOptions;
  #isOver = false;
  #expiresAtMs = 0;
  #cancelCheck: () => void = () => {};
  #cancelExpiry: () => void = () => {};
  #cancelStall: () => void = () => {};
  #cancelRenewal: () => void = () => {};

  /** Requests a lease, and renews it. */
  static async grant(options: KeepaliveOptions): Promise<LeaseKeepalive> {
    const sentAtMs = SYSTEM_CLOCK.nowMs();
    const { ID } = await options.client.call('Lease/LeaseGrant', { TTL: TTL_S });
    const lease = new LeaseKeepalive(options, ID);
    lease.#progressed();
    lease.#holdUntil(sentAtMs + HOLD_MS);
    lease.#renewAfter(sentAtMs);
    return lease;
  }

  private constructor(options: KeepaliveOptions, id: Int64) {
    this.id = id;
    this.#options = options;
  }

  /** Revokes the lease, which deletes its keys. Resolves also if the request fails. */
  async end(): Promise<void> {
    this.#stop();
    const options = { timeoutMs: REVOKE_TIMEOUT_MS };
    await this.#options.client.call('Lease/LeaseRevoke', { ID: this.id }, options).catch(() => {});
  }

  #stop(): void {
    this.#isOver = true;
    this.#cancelCheck();
    this.#cancelExpiry();
    this.#cancelStall();
    this.#cancelRenewal();
  }

  #lose(): void {
    this.#stop();
    this.#options.onLost();
  }

  #holdUntil(atMs: number): void {
    if (this.#isOver || atMs <= this.#expiresAtMs) return;
    this.#expiresAtMs = atMs;
    this.#cancelCheck();
    this.#cancelExpiry();
    // The check needs a margin, because it waits its whole timeout for a missing manager.
    this.#cancelCheck = systemSchedule(atMs - 2 * CHECK_MS, () => void this.#check());
    this.#cancelExpiry = systemSchedule(atMs, () => this.#lose());
  }

  /** Postpones the expiry if etcd only stalls. */
  async #check(): Promise<void> {
    const untilMs = SYSTEM_CLOCK.nowMs() + 3 * CHECK_MS;
    const answers = await Promise.all([this.#isEtcdRunning(), this.#options.isUnrivaled(CHECK_MS)]);
    if (answers.every(Boolean)) this.#holdUntil(untilMs);
  }

  /** Checks that a member refuses an empty key. Even its status can wait for a stalled disk. */
  async #isEtcdRunning(): Promise<boolean> {
    const { client } = this.#options;
    const refusals = client.endpoints.map((url) =>
      client.callAt(url, 'KV/Range', { key: Buffer.alloc(0) }, CHECK_MS).catch((error: unknown) => {
        if (!(error instanceof EtcdError)) throw error;
      }),
    );
    return await Promise.any(refusals).then(
      () => true,
      () => false,
    );
  }

  #progressed(): void {
    if (this.#isOver) return;
    this.#cancelStall();
    this.#cancelStall = systemSchedule(SYSTEM_CLOCK.nowMs() + STALL_MS_MAX, () => this.#lose());
  }

  #renewAfter(sentAtMs: number): void {
    const earlyMs = RENEW_ROUND_TRIPS * this.#options.client.roundTripMs;
    const atMs = sentAtMs + Math.max(RENEW_MS_MIN, RENEW_MS - earlyMs);
    this.#cancelRenewal = systemSchedule(atMs, () => void this.#renew());
  }

  /** Renews the etcd lease once and schedules the next renewal. Never rejects. */
  async #renew(): Promise<void> {
    const { client, key } = this.#options;
    const sentAtMs = SYSTEM_CLOCK.nowMs();
    client.call('KV/Range', { key }).then(
      () => this.#progressed(),
      () => {}, // The next renewal reads again.
    );
    const isThere = await client.renewLease(this.id, HOLD_MS).catch(() => undefined);
    if (this.#isOver) return;
    if (isThere === false) return this.#lose();
    if (isThere === true) this.#holdUntil(sentAtMs + HOLD_MS);
    this.#renewAfter(sentAtMs);
  }
}
