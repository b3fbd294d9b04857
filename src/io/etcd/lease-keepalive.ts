import { SYSTEM_CLOCK, systemSchedule } from '../system.ts';
import type { EtcdClient } from './etcd-client.ts';
import type { Int64 } from './etcd-protocol.ts';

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
