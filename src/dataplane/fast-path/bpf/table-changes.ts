import type { MacWords } from '../../../core/net/address.ts';
import { AddressMap } from '../../../core/net/address-map.ts';
import type { AddressWords } from '../../../core/net/address-words.ts';
import { scopeOf } from '../../../routing-mesh/connections/flow-key.ts';
import type { EndpointNames } from '../../../vxlan/fdb.ts';
import type { Entry, EntrySide } from './entry.ts';

/** Addresses of some endpoints. The set is BOUNDED by the size of a batch of commands. */
class EndpointAddresses {
  readonly #byScope = new Map<number, AddressMap<true>>();

  get isEmpty(): boolean {
    return this.#byScope.size === 0;
  }

  add(scope: number, { address, address6 }: EndpointNames): void {
    const addresses = this.#byScope.get(scope) ?? new AddressMap();
    this.#byScope.set(scope, addresses);
    addresses.set(address, true);
    if (address6 !== undefined) addresses.set(address6, true);
  }

  has(scope: number, address: AddressWords): boolean {
    return this.#byScope.get(scope)?.find(address) === true;
  }

  clear(): void {
    if (!this.isEmpty) this.#byScope.clear();
  }
}

/**
 * Changes of the forwarding tables, collected so that one scan finds all outdated entries.
 *
 * The sets hold only the last 32 bits of a MAC or an address. An entry that is removed needlessly
 * returns after a few packets. The sets are BOUNDED by the size of one batch of commands.
 */
export class TableChanges {
  readonly #macs = new Set<number>();
  readonly #destinations = new Set<number>();
  readonly #vteps = new Set<number>();
  readonly #scopes = new Set<number>();
  /** Endpoints that have gone. Another task may get their addresses. */
  readonly departed: EndpointAddresses = new EndpointAddresses();
  /** Endpoints that are new or have a new service. They inherit the flows of their addresses. */
  readonly arrived: EndpointAddresses = new EndpointAddresses();

  get isEmpty(): boolean {
    return this.#macs.size + this.#destinations.size + this.#vteps.size + this.#scopes.size === 0;
  }

  /** Records that an endpoint or a switch port has appeared, moved or gone. */
  endpoint({ macLow }: MacWords): void {
    this.#macs.add(macLow);
  }

  /** Records that an address has become a VIP. */
  destination({ w3 }: AddressWords): void {
    this.#destinations.add(w3);
  }

  /** Records that a VTEP has gone, or has another port or path MTU. */
  vtep({ w3 }: AddressWords): void {
    this.#vteps.add(w3);
  }

  /** Records a change that affects all flows of a VNI or of HOST_SCOPE. */
  scope(scope: number): void {
    this.#scopes.add(scope);
  }

  /** Checks whether the decision in an entry may depend on one of the changes. */
  affect({ from, to }: Entry): boolean {
    return this.#affectSide(from) || this.#affectSide(to);
  }

  clear(): void {
    for (const set of [this.#macs, this.#destinations, this.#vteps, this.#scopes]) set.clear();
    this.departed.clear();
    this.arrived.clear();
  }

  #affectSide({ key, macs, ifindex, vtep }: EntrySide): boolean {
    return (
      this.#macs.has(macs.getInt32(2)) ||
      this.#macs.has(macs.getInt32(8)) ||
      this.#destinations.has(key.destination.w3) ||
      this.#scopes.has(scopeOf(key.owner)) ||
      (ifindex === 0 && this.#vteps.has(vtep.w3))
    );
  }
}
