import * as z from 'zod';
import type { Log, Random } from '../../core/capabilities.ts';
import { Serial } from '../../core/serial.ts';
import type { Disk } from '../../io/disk.ts';
import { HttpError } from '../../io/http/http-client.ts';
import { SavedValue } from '../../io/versioned-file.ts';
import { type LeasedAddress, LeaseError } from '../../protocol/leased-address.ts';
import type {
  AddressRequest,
  AddressResponse,
  LeaseClaim,
  NetworkAssignment,
} from '../../protocol/session-protocol.ts';

export interface AddressLeasesDeps {
  readonly log: Log;
  readonly random: Random;
  readonly nodeId: string;
  /** File that lets containers keep their addresses across agent restarts. */
  readonly file: string;
  readonly disk?: Disk;
  /** Asks a manager to lease or release. Throws an `HttpError` if none responds. */
  readonly request: (request: AddressRequest) => Promise<AddressResponse>;
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  readonly recoveryId?: () => string | undefined;
  /** Returns the networks that need spare addresses, besides those of {@link AddressLeases.use}. */
  readonly alsoUsed?: () => Iterable<string>;
}

interface Lease extends LeasedAddress {
  readonly leaseId: string;
  readonly networkId: string;
  /** Display name of the container that holds the address. Absent while the address is spare. */
  readonly holder?: string;
  /** User of the address. Absent if the Docker Engine requested the address. */
  readonly purpose?: LeaseUse['purpose'];
  /** Name of the service that the container joins through its `weft.*` labels. */
  readonly service?: string;
  /** True if a manager must grant the address again: after its reuse, a recovery or a new join. */
  readonly isReused?: true;
}

/** Purpose of a container that joins a service by labels, and gets its interface from weft. */
export const LABELLED = 'labels';

/** Marker for the address lease of a container that the CNI plugin attached. */
export const ATTACHED = 'cni';

/** Extra fields in the address lease of an interface that the agent creates without the engine. */
export type LeaseUse =
  | {
      readonly purpose: typeof LABELLED;
      /** Name of the service that the container joins. */
      readonly service: string;
    }
  | { readonly purpose: typeof ATTACHED };

/** Request for a lease, with the fields that this node records once the lease is granted. */
type Claim = LeaseClaim & Pick<Lease, 'holder' | 'purpose'>;

/** Spare addresses per network, so that new containers need not wait for a manager. */
export const SPARES = 2;
/** Maximum number of leases that a manager grants to one node (manager/objects/leases.ts). */
const LEASES_MAX = 4_096;
/** Maximum number of IP addresses that a node may ask a manager for in one request. */
const CLAIMS_MAX = 256;
/**
 * Maximum number of unanswered requests that are remembered, and released later, because they may
 * have been granted. The leader frees forgotten leases when the node reconnects.
 */
const UNANSWERED_MAX = 256;
const LEASE_ID_BYTES = 16;
/** Holder of a lease until the Docker Engine reports the container's name. */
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
  isAttached: z.literal(true).exactOptional(),
});

/**
 * Converts a lease to its saved form. Earlier versions refuse the purpose {@link ATTACHED}, so the
 * file has {@link LABELLED} and a flag instead. Those versions ignore the flag and release the lease.
 */
function toSaved({ purpose, ...lease }: Lease): z.infer<typeof leaseSchema> {
  if (purpose === undefined) return lease;
  return { ...lease, purpose: LABELLED, ...(purpose === ATTACHED ? { isAttached: true } : {}) };
}

function fromSaved({ isAttached, ...lease }: z.infer<typeof leaseSchema>): Lease {
  return isAttached ? { ...lease, purpose: ATTACHED } : lease;
}

/** Without the file, the leader would give the addresses of running containers to others. */
const DAMAGE_ADVICE =
  'stop the containers on cluster networks that are no tasks, delete the file, and start the agent and those containers again';

const savedSchema = z.object({
  leases: z.array(leaseSchema).max(LEASES_MAX),
  returned: z.array(leaseSchema).max(LEASES_MAX + UNANSWERED_MAX),
  recoveryId: z.string().exactOptional(),
  nodeId: z.string().exactOptional(),
});

/**
 * Addresses leased from the managers for containers that weft did not start. While no manager
 * responds, new containers get spare and recently released addresses.
 */
export class AddressLeases {
  readonly #deps: AddressLeasesDeps;
  readonly #saved: SavedValue<unknown>;
  /** Leases by ID, with the oldest spares first. BOUNDED by LEASES_MAX. */
  readonly #leases = new Map<string, Lease>();
  /**
   * Leases that still have to be released, by ID. The address is empty if the request got no
   * response. BOUNDED by LEASES_MAX and UNANSWERED_MAX.
   */
  readonly #returned = new Map<string, Lease>();
  /** IDs of the leases whose container's name no request has carried yet. BOUNDED by LEASES_MAX. */
  readonly #renamed = new Set<string>();
  /** Networks that need spare addresses. BOUNDED by the Docker networks. */
  #used: ReadonlySet<string> = new Set();
  readonly #requests = new Serial();
  /** Last recovery handled. A newer one makes the node request its addresses again. */
  #recoveryId: string | undefined;
  #mustTend = false;
  #isTending = false;
  #isClosed = false;

  constructor(deps: AddressLeasesDeps) {
    this.#deps = deps;
    const saved = () => ({
      leases: Array.from(this.#leases.values(), toSaved),
      returned: Array.from(this.#returned.values(), toSaved),
      recoveryId: this.#recoveryId,
      nodeId: deps.nodeId,
    });
    this.#saved = new SavedValue(deps.file, saved, deps.disk);
  }

  /** @throws {Error} if the file is damaged */
  async loadSaved(): Promise<void> {
    const saved = await this.#saved.readAs({ schema: savedSchema, advice: DAMAGE_ADVICE });
    if (saved === undefined) return;
    const { leases, returned, recoveryId, nodeId } = saved;
    this.#recoveryId = recoveryId;
    for (const lease of leases) this.#put(fromSaved(lease));
    for (const lease of returned) this.#returned.set(lease.leaseId, fromSaved(lease));
    // The removal of this host's former node would free its addresses. An older file names no node.
    if (nodeId !== this.#deps.nodeId) this.#claimAgain();
  }

  /** IDs of all leases, which the node reports after each connect. */
  get ids(): readonly string[] {
    return [...this.#leases.keys()];
  }

  find(networkId: string, address: string): (LeasedAddress & Pick<Lease, 'purpose'>) | undefined {
    return this.#held(networkId, address);
  }

  /**
   * Gives a container a spare IP address, or leases a new address from a manager. While another
   * spare remains, {@link name} replaces the spare, because a request would delay the container.
   *
   * @param use - Absent if the Docker Engine requests the address.
   */
  async take(
    network: NetworkAssignment,
    certain: Partial<LeasedAddress> = {},
    use?: LeaseUse,
  ): Promise<LeasedAddress> {
    const spare = this.#spares(network.id).find((lease) => fits(lease, certain));
    const lease = spare ?? (await this.#claimOrReuse(network, certain, use));
    const { purpose: _, service: __, ...bare } = lease; // Clear the fields of the address lease that described the previous container.
    this.#put({ ...bare, holder: UNNAMED, ...use });
    await this.#saved.save().catch((error: unknown) => this.#abandon(lease.leaseId, error));
    if (this.#spares(network.id).length === 0) this.#tendSoon();
    return lease;
  }

  /** Records an address's holder. A background request tells a manager, and leases spares. */
  name(networkId: string, address: string, holder: string): void {
    const lease = this.#held(networkId, address);
    if (lease === undefined || lease.holder === holder) return;
    this.#put({ ...lease, holder });
    this.#renamed.add(lease.leaseId);
    this.#tendSoon();
  }

  async giveBack(networkId: string, address: string): Promise<void> {
    const lease = this.#held(networkId, address);
    if (lease === undefined) return;
    this.#return(lease);
    await this.#saved.save().finally(() => this.#tendSoon());
  }

  /** Releases the unused addresses of one `purpose`, by default those of the Docker Engine. */
  async keepOnly(
    isUsed: (networkId: string, address: string) => boolean,
    purpose?: LeaseUse['purpose'],
  ): Promise<void> {
    const { log } = this.#deps;
    const unused = [...this.#leases.values()].filter(
      (one) =>
        one.holder !== undefined && one.purpose === purpose && !isUsed(one.networkId, one.address),
    );
    const releases = unused.map(({ networkId, address }) => {
      log.info({ networkId, address }, 'releasing an address that no container uses');
      return this.giveBack(networkId, address);
    });
    // A full disk must not stop the agent's start. The next agent finds the same unused leases.
    await Promise.all(releases).catch((error: unknown) => {
      log.warn({ error: String(error) }, 'cannot save the address leases');
    });
  }

  use(networkIds: ReadonlySet<string>): void {
    this.#used = networkIds;
    this.#tendSoon();
  }

  /** Leases spares and releases unused addresses. Call it after a connect or network change. */
  async tend(): Promise<void> {
    this.#mustTend = true;
    if (this.#isTending) return;
    this.#isTending = true;
    try {
      while (this.#mustTend && !this.#isClosed) {
        this.#mustTend = false;
        this.#followRecovery();
        this.#dropSpares();
        // A failed request is not repeated for a name, because the name is only for display.
        const renamed = [...this.#renamed].flatMap((id) => this.#leases.get(id) ?? []);
        this.#renamed.clear();
        const claims = [...renamed, ...this.#missingSpares()];
        for (let at = 0; at < claims.length; at += CLAIMS_MAX / 2) {
          await this.#request(claims.slice(at, at + CLAIMS_MAX / 2));
        }
        while (this.#hasPendingRequests() && !this.#isClosed) await this.#request([]);
      }
    } catch (error) {
      this.#deps.log.debug({ error: String(error) }, 'spare addresses wait for a manager');
    } finally {
      this.#isTending = false;
    }
  }

  /** Stops sending lease requests to the managers, and waits for the last request to finish. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#requests.idle;
  }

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

  /** Releases a lease that no container will learn of, and throws the reason. */
  #abandon(leaseId: string, reason: unknown): never {
    const lease = this.#leases.get(leaseId);
    if (lease !== undefined) this.#return(lease);
    this.#tendSoon();
    throw reason;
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

  /** Requests the used addresses again, because a recovered cluster may consider them free. */
  #followRecovery(): void {
    const recoveryId = this.#deps.recoveryId?.();
    if (recoveryId === undefined || recoveryId === this.#recoveryId) return;
    this.#recoveryId = recoveryId;
    this.#claimAgain();
  }

  #claimAgain(): void {
    for (const lease of [...this.#leases.values()]) {
      if (lease.holder === undefined) this.#return(lease);
      else this.#put({ ...lease, isReused: true });
    }
  }

  /** Releases the spare addresses of networks that are unused or being removed. */
  #dropSpares(): void {
    for (const lease of [...this.#leases.values()]) {
      if (lease.holder === undefined && !this.#isUsed(lease.networkId)) this.#return(lease);
    }
  }

  #usedNetworks(): ReadonlySet<string> {
    return new Set([...this.#used, ...(this.#deps.alsoUsed?.() ?? [])]);
  }

  #isUsed(networkId: string): boolean {
    return this.#usedNetworks().has(networkId) && this.#deps.network(networkId)?.removed !== true;
  }

  #hasPendingRequests(): boolean {
    return this.#returned.size > 0 || this.#reused().length > 0;
  }

  #reused(): readonly Lease[] {
    return [...this.#leases.values()].filter(({ isReused }) => isReused);
  }

  #missingSpares(): readonly LeaseClaim[] {
    return [...this.#usedNetworks()].flatMap((networkId) => {
      const network = this.#deps.network(networkId);
      if (network?.attachable !== true || network.removed === true) return [];
      const missing = Math.max(0, SPARES - this.#spares(networkId).length);
      return Array.from({ length: missing }, () => ({ leaseId: this.#newId(), networkId }));
    });
  }

  /** Reuses a released address if no manager responds. Throws a `LeaseError` without any. */
  async #claimOrReuse(
    network: NetworkAssignment,
    certain: Partial<LeasedAddress>,
    use: LeaseUse | undefined,
  ): Promise<Lease> {
    const leaseId = this.#newId();
    const claim = { leaseId, networkId: network.id, ...certain, ...use, holder: UNNAMED };
    let refusal: string | undefined;
    try {
      refusal = (await this.#request([claim])).get(leaseId);
    } catch (error) {
      if (!(error instanceof HttpError)) this.#abandon(leaseId, error);
      const returned = [...this.#returned.values()].find(
        (lease) => lease.networkId === network.id && fits(lease, certain),
      );
      if (returned !== undefined) {
        this.#returned.delete(returned.leaseId);
        return { ...returned, isReused: true };
      }
      throw new LeaseError(
        `there is no spare address of network ${network.name} on this host, and no manager grants one: ${error.message}`,
        { cause: error },
      );
    }
    const lease = this.#leases.get(leaseId);
    if (lease !== undefined) return lease;
    throw new LeaseError(refusal ?? `Cannot lease an address of network ${network.name}`);
  }

  /** Sends claims and pending releases. Returns the reason of each refusal, by lease ID. */
  #request(claims: readonly Claim[]): Promise<ReadonlyMap<string, string>> {
    return this.#requests.run(() => this.#send(claims));
  }

  async #send(newClaims: readonly Claim[]): Promise<ReadonlyMap<string, string>> {
    const ids = new Set(newClaims.map(({ leaseId }) => leaseId));
    // Addresses in use come first, or the manager could grant them to the new requests.
    const repeated = this.#reused().filter(({ leaseId }) => !ids.has(leaseId));
    const claims = [...repeated.slice(0, CLAIMS_MAX / 2), ...newClaims];
    // An address must not be reused while its release is in flight.
    const returned = [...this.#returned].slice(0, LEASES_MAX);
    const releases = returned.map(([leaseId]) => leaseId);
    for (const leaseId of releases) this.#returned.delete(leaseId);
    let answer: AddressResponse;
    try {
      answer = await this.#deps.request({ claims: claims.map(claimOf), releases });
    } catch (error) {
      for (const [leaseId, lease] of returned) this.#returned.set(leaseId, lease);
      this.#queueUnanswered(claims);
      throw error;
    }
    return await this.#granted(claims, answer);
  }

  /** Queues the release of unanswered claims, which the manager may have granted. */
  #queueUnanswered(claims: readonly LeaseClaim[]): void {
    const noted = [...this.#returned.values()].filter(({ address }) => address === '');
    const news = claims.filter(
      ({ leaseId }) => !this.#leases.has(leaseId) && !this.#returned.has(leaseId),
    );
    for (const { leaseId, networkId } of news.slice(0, UNANSWERED_MAX - noted.length)) {
      this.#returned.set(leaseId, { leaseId, networkId, address: '' });
    }
  }

  async #granted(
    claims: readonly Claim[],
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
      // This node may have released the lease while it waited for the response.
      if (known === undefined && claim.address !== undefined && this.#returned.has(leaseId))
        continue;
      const { address, address6 } = outcome;
      const { purpose } = known ?? claim;
      this.#put({
        leaseId,
        networkId,
        address,
        ...(address6 === undefined ? {} : { address6 }),
        ...(holder === undefined ? {} : { holder: known?.holder ?? holder }),
        ...(purpose === undefined ? {} : { purpose }),
        ...(known?.service === undefined ? {} : { service: known.service }),
      });
    }
    await this.#saved.save();
    return refused;
  }

  /** Handles the refusal of an address in use. The container keeps it until it exits. */
  #lost(leaseId: string, refusal: string): void {
    const lease = this.#leases.get(leaseId);
    if (lease?.isReused === undefined) return;
    const { isReused: _, ...rest } = lease;
    this.#put(rest);
    const { address, holder } = lease;
    this.#deps.log.warn(
      { address, holder, refusal },
      'a container has lost the lease of its address',
    );
  }

  #newId(): string {
    return Buffer.from(this.#deps.random.bytes(LEASE_ID_BYTES)).toString('hex');
  }
}

function claimOf(claim: Claim): LeaseClaim {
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
