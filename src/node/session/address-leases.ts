import { z } from 'zod';
import type { Log, Random } from '../../core/capabilities.ts';
import { DriverError, type LeasedAddress, type Leases } from '../../docker/driver-deps.ts';
import { HttpError } from '../../io/http-client.ts';
import { SavedValue } from '../../io/versioned-file.ts';
import type {
  AddressRequest,
  AddressResponse,
  LeaseClaim,
  NetworkAssignment,
} from '../../manager/protocol/session-protocol.ts';

/** What {@link AddressLeases} works with. */
export interface AddressLeasesDeps {
  readonly log: Log;
  readonly random: Random;
  /** Where they are kept: containers go on with them under the next agent. */
  readonly file: string;
  /** Asks a manager. @throws {HttpError} if none answers */
  readonly request: (request: AddressRequest) => Promise<AddressResponse>;
  /** The network with this id, as the manager assigned it. */
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  /** Returns the id of the cluster's last recovery; undefined if there was none. */
  readonly recoveryId?: () => string | undefined;
}

interface Lease extends LeasedAddress {
  readonly leaseId: string;
  readonly networkId: string;
  /** The container that has it, for people; absent while it is spare. */
  readonly holder?: string;
  /** Present if labels of its container asked for it, and not the engine. */
  readonly purpose?: typeof LABELLED;
  /** Service that the labels name. */
  readonly service?: string;
  /** True if the lease needs a new claim: it was on its way back, or the cluster was recovered. */
  readonly isReused?: true;
}

/** What an address was taken for: a container whose labels name a service, and whose engine has it elsewhere. */
export const LABELLED = 'labels';

/** What an address is taken for. */
export interface LeaseUse {
  readonly purpose: typeof LABELLED;
  /** Name of the service that the container is part of. */
  readonly service: string;
}

/** Addresses that are held in advance on each network in use, so that a container waits for no manager. */
export const SPARES = 2;
/** A manager gives a node no more (manager/objects/leases.ts). */
const LEASES_MAX = 4_096;
/** Claims in one request: a manager takes no more (manager/session/lease-requests.ts). */
const CLAIMS_MAX = 256;
/**
 * Claims without an answer that are remembered, to be given back if they were met. What a manager has given beyond
 * that it takes back when the next session tells it what this node holds.
 */
const UNANSWERED_MAX = 256;
/** Of chance, in the id of a lease. */
const LEASE_ID_BYTES = 16;
/** Until the engine says which container it is. */
const UNNAMED = 'a container';

const leaseSchema = z.object({
  leaseId: z.string(),
  networkId: z.string(),
  address: z.string(),
  address6: z.string().exactOptional(),
  holder: z.string().exactOptional(),
  purpose: z.literal('labels').exactOptional(),
  service: z.string().exactOptional(),
  isReused: z.literal(true).exactOptional(),
});
const savedSchema = z.object({
  leases: z.array(leaseSchema).max(LEASES_MAX),
  returned: z.array(leaseSchema).max(LEASES_MAX + UNANSWERED_MAX),
  recoveryId: z.string().exactOptional(),
});

/**
 * The addresses that this node has leased for containers that weft did not start. It holds a few spare ones for
 * each network in use: with these, and with those that containers have given back meanwhile, it goes on
 * while no manager answers.
 */
export class AddressLeases implements Leases {
  readonly #deps: AddressLeasesDeps;
  readonly #saved: SavedValue<unknown>;
  /** By id, those that have been spare for longest first. BOUNDED by LEASES_MAX. */
  readonly #leases = new Map<string, Lease>();
  /** What a manager is still to take back, by id; without an address what it may have given. BOUNDED by LEASES_MAX and UNANSWERED_MAX. */
  readonly #returned = new Map<string, Lease>();
  /** Networks of which there are to be spare addresses. BOUNDED by the engine's networks. */
  #used: ReadonlySet<string> = new Set();
  /** Requests go one after the other. */
  #tail: Promise<unknown> = Promise.resolve();
  /** Last recovery of the cluster that has granted the leases. */
  #recoveryId: string | undefined;
  #mustTend = false;
  #isTending = false;
  #isClosed = false;

  constructor(deps: AddressLeasesDeps) {
    this.#deps = deps;
    this.#saved = new SavedValue(deps.file, () => ({
      leases: [...this.#leases.values()],
      returned: [...this.#returned.values()],
      recoveryId: this.#recoveryId,
    }));
  }

  /** Reads what an earlier agent held. @throws {Error} if the file is damaged */
  async recall(): Promise<void> {
    const saved = await this.#saved.read();
    if (saved === undefined) return;
    const { leases, returned, recoveryId } = savedSchema.parse(saved);
    this.#recoveryId = recoveryId;
    for (const lease of leases) this.#leases.set(lease.leaseId, lease);
    for (const lease of returned) this.#returned.set(lease.leaseId, lease);
  }

  /** Ids of all that this node holds, for the first report of a session. */
  get ids(): readonly string[] {
    return [...this.#leases.keys()];
  }

  find(networkId: string, address: string): LeasedAddress | undefined {
    return this.#held(networkId, address);
  }

  /** @param use - Absent: the engine asks for it. */
  async take(
    network: NetworkAssignment,
    certain: Partial<LeasedAddress> = {},
    use?: LeaseUse,
  ): Promise<LeasedAddress> {
    const spare = this.#spares(network.id).find((lease) => fits(lease, certain));
    const lease = spare ?? (await this.#claimOrReuse(network, certain, use));
    const { purpose: _, service: __, ...bare } = lease; // of who had it before
    this.#put({ ...bare, holder: UNNAMED, ...use });
    await this.#saved.save();
    this.#tendSoon();
    return lease;
  }

  /** Says which container has an address. Nobody waits for a manager to hear it. */
  name(networkId: string, address: string, holder: string): void {
    const lease = this.#held(networkId, address);
    if (lease === undefined || lease.holder === holder) return;
    const named = { ...lease, holder };
    this.#put(named);
    this.#request([named]).catch(() => undefined); // for people alone
  }

  async giveBack(networkId: string, address: string): Promise<void> {
    const lease = this.#held(networkId, address);
    if (lease === undefined) return;
    this.#return(lease);
    await this.#saved.save();
    this.#tendSoon();
  }

  /** @param purpose - Only what was taken for it is looked at; absent: what the engine asked for. */
  async keepOnly(
    isUsed: (networkId: string, address: string) => boolean,
    purpose?: LeaseUse['purpose'],
  ): Promise<void> {
    for (const { networkId, address, holder, ...lease } of [...this.#leases.values()]) {
      if (holder === undefined || lease.purpose !== purpose || isUsed(networkId, address)) continue;
      this.#deps.log.info({ networkId, address }, 'an address that no container has is given back');
      await this.giveBack(networkId, address);
    }
  }

  use(networkIds: ReadonlySet<string>): void {
    this.#used = networkIds;
    this.#tendSoon();
  }

  /**
   * Brings the number of spare addresses to what it is to be, and gives back what is to be given back, if a
   * manager answers. Call it when one does, or when networks have changed.
   */
  async tend(): Promise<void> {
    this.#mustTend = true;
    if (this.#isTending) return;
    this.#isTending = true;
    try {
      while (this.#mustTend && !this.#isClosed) {
        this.#mustTend = false;
        this.#followRecovery();
        this.#dropSpares();
        const claims = this.#wanted();
        for (let at = 0; at < claims.length; at += CLAIMS_MAX / 2) {
          await this.#request(claims.slice(at, at + CLAIMS_MAX / 2));
        }
        while (this.#owes() && !this.#isClosed) await this.#request([]);
      }
    } catch (error) {
      this.#deps.log.debug({ error: String(error) }, 'spare addresses wait for a manager');
    } finally {
      this.#isTending = false;
    }
  }

  /** Makes no more requests, and resolves when the last one has ended. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#tail;
  }

  /** Forgets everything: this node is in no cluster any more. */
  async remove(): Promise<void> {
    await this.close();
    await this.#saved.remove();
  }

  #tendSoon(): void {
    void this.tend();
  }

  #put(lease: Lease): void {
    this.#leases.set(lease.leaseId, lease);
  }

  #return(lease: Lease): void {
    this.#leases.delete(lease.leaseId);
    this.#returned.set(lease.leaseId, lease);
  }

  #held(networkId: string, address: string): Lease | undefined {
    for (const lease of this.#leases.values()) {
      if (lease.networkId !== networkId || lease.address !== address) continue;
      return lease.holder === undefined ? undefined : lease;
    }
    return undefined;
  }

  #spares(networkId: string): readonly Lease[] {
    return [...this.#leases.values()].filter(
      (lease) => lease.networkId === networkId && lease.holder === undefined,
    );
  }

  /** Claims the containers' addresses again after a recovery: the recovered cluster may count them as free. */
  #followRecovery(): void {
    const recoveryId = this.#deps.recoveryId?.();
    if (recoveryId === undefined || recoveryId === this.#recoveryId) return;
    this.#recoveryId = recoveryId;
    for (const lease of [...this.#leases.values()]) {
      if (lease.holder === undefined) this.#return(lease);
      else this.#put({ ...lease, isReused: true });
    }
  }

  /** Gives spare addresses back of networks that are not in use, or are to go. */
  #dropSpares(): void {
    for (const lease of [...this.#leases.values()]) {
      if (lease.holder === undefined && !this.#isUsed(lease.networkId)) this.#return(lease);
    }
  }

  #isUsed(networkId: string): boolean {
    return this.#used.has(networkId) && this.#deps.network(networkId)?.removed !== true;
  }

  /** Whether a manager is to hear of anything. */
  #owes(): boolean {
    return this.#returned.size > 0 || this.#reused().length > 0;
  }

  #reused(): readonly Lease[] {
    return [...this.#leases.values()].filter(({ isReused }) => isReused);
  }

  /** Claims for spare addresses that are missing. */
  #wanted(): readonly LeaseClaim[] {
    return [...this.#used].flatMap((networkId) => {
      const network = this.#deps.network(networkId);
      if (network?.attachable !== true || network.removed === true) return [];
      const missing = Math.max(0, SPARES - this.#spares(networkId).length);
      return Array.from({ length: missing }, () => ({ leaseId: this.#newId(), networkId }));
    });
  }

  /** @throws {DriverError} if there is no address */
  async #claimOrReuse(
    network: NetworkAssignment,
    certain: Partial<LeasedAddress>,
    use: LeaseUse | undefined,
  ): Promise<Lease> {
    const leaseId = this.#newId();
    const service = use === undefined ? {} : { service: use.service };
    const claim = { leaseId, networkId: network.id, ...certain, ...service, holder: UNNAMED };
    let refusal: string | undefined;
    try {
      refusal = (await this.#request([claim])).get(leaseId);
    } catch (error) {
      if (!(error instanceof HttpError)) throw error;
      const returned = [...this.#returned.values()].find(
        (lease) => lease.networkId === network.id && fits(lease, certain),
      );
      if (returned !== undefined) {
        this.#returned.delete(returned.leaseId);
        return { ...returned, isReused: true };
      }
      refusal = `there is no spare address of network ${network.name} on this host, and no manager gives one: ${error.message}`;
    }
    const lease = this.#leases.get(leaseId);
    if (lease !== undefined) return lease;
    throw new DriverError(refusal ?? `Cannot lease an address of network ${network.name}`);
  }

  /**
   * Sends claims, with all that is to be given back. What is granted is held from then on.
   *
   * @returns refusals, by the claim's id
   */
  #request(
    claims: readonly (LeaseClaim & { readonly holder?: string })[],
  ): Promise<ReadonlyMap<string, string>> {
    const done = this.#tail.then(() => this.#send(claims));
    this.#tail = done.catch(() => undefined);
    return done;
  }

  async #send(
    asked: readonly (LeaseClaim & { readonly holder?: string })[],
  ): Promise<ReadonlyMap<string, string>> {
    const ids = new Set(asked.map(({ leaseId }) => leaseId));
    // Before all others: they would be given these addresses.
    const anew = this.#reused().filter(({ leaseId }) => !ids.has(leaseId));
    const claims = [...anew.slice(0, CLAIMS_MAX / 2), ...asked];
    // While they are on their way nobody may take them again.
    const returned = [...this.#returned].slice(0, LEASES_MAX);
    const releases = returned.map(([leaseId]) => leaseId);
    for (const leaseId of releases) this.#returned.delete(leaseId);
    try {
      const answer = await this.#deps.request({
        claims: claims.map(claimOf),
        releases,
      });
      return await this.#granted(claims, answer);
    } catch (error) {
      for (const [leaseId, lease] of returned) this.#returned.set(leaseId, lease);
      this.#noteUnanswered(claims);
      throw error;
    }
  }

  /** What a manager has given, and could not say, goes back. */
  #noteUnanswered(claims: readonly LeaseClaim[]): void {
    const noted = [...this.#returned.values()].filter(({ address }) => address === '');
    const news = claims.filter(
      ({ leaseId }) => !this.#leases.has(leaseId) && !this.#returned.has(leaseId),
    );
    for (const { leaseId, networkId } of news.slice(0, UNANSWERED_MAX - noted.length)) {
      this.#returned.set(leaseId, { leaseId, networkId, address: '' });
    }
  }

  async #granted(
    claims: readonly (LeaseClaim & { readonly holder?: string })[],
    answer: AddressResponse,
  ): Promise<ReadonlyMap<string, string>> {
    const refused = new Map<string, string>();
    for (const [index, claim] of claims.entries()) {
      const outcome = answer.claims[index];
      if (outcome === undefined || 'message' in outcome) {
        const refusal = outcome?.message ?? 'the manager does not answer the claim';
        refused.set(claim.leaseId, refusal);
        this.#lost(claim.leaseId, refusal);
        continue;
      }
      const { leaseId, networkId, holder } = claim;
      const known = this.#leases.get(leaseId);
      // Given back while it was being named.
      if (known === undefined && claim.address !== undefined && this.#returned.has(leaseId))
        continue;
      const { address, address6 } = outcome;
      this.#put({
        leaseId,
        networkId,
        address,
        ...(address6 === undefined ? {} : { address6 }),
        ...(holder === undefined ? {} : { holder: known?.holder ?? holder }),
        ...(known?.purpose === undefined ? {} : { purpose: known.purpose }),
        ...(known?.service === undefined ? {} : { service: known.service }),
      });
    }
    await this.#saved.save();
    return refused;
  }

  /** A container has an address that the manager has given to somebody else: it goes on until it ends. */
  #lost(leaseId: string, refusal: string): void {
    const lease = this.#leases.get(leaseId);
    if (lease?.isReused === undefined) return;
    const { isReused: _, ...rest } = lease;
    this.#put(rest);
    const { address, holder } = lease;
    this.#deps.log.warn(
      { address, holder, refusal },
      'an address is not this container’s any more',
    );
  }

  #newId(): string {
    return Buffer.from(this.#deps.random.bytes(LEASE_ID_BYTES)).toString('hex');
  }
}

/** What a manager is told of a claim, be it one of a lease that is held. */
function claimOf(claim: LeaseClaim & { readonly holder?: string }): LeaseClaim {
  const { leaseId, networkId, address, address6, holder, service } = claim;
  return {
    leaseId,
    networkId,
    ...(address === undefined ? {} : { address }),
    ...(address6 === undefined ? {} : { address6 }),
    ...(holder === undefined ? {} : { container: holder }),
    ...(service === undefined ? {} : { service }),
  };
}

function fits(lease: LeasedAddress, certain: Partial<LeasedAddress>): boolean {
  return (
    lease.address !== '' &&
    (certain.address === undefined || certain.address === lease.address) &&
    (certain.address6 === undefined || certain.address6 === lease.address6)
  );
}
