import type { AddressWords } from '../../core/net/address-words.ts';

/** Receivers of a group, as one node sees them. */
export interface Group {
  readonly address: AddressWords;
  /** IDs of the switch ports of the local members. */
  readonly portIds: readonly number[];
  /** VTEPs of the peers that have members. */
  readonly vteps: readonly AddressWords[];
}

/**
 * Groups of one network. Tasks choose the addresses and could make hashes collide, so the table is
 * a sorted list. The list is BOUNDED by `NETWORK_GROUPS_MAX` per node.
 */
export class GroupTable {
  readonly #groups: Group[] = [];

  /** Looks up a group. Allocates nothing. */
  find(address: AddressWords): Group | undefined {
    const index = this.#indexOf(address);
    const group = index < this.#groups.length ? this.#groups[index] : undefined;
    return group?.address.equals(address) === true ? group : undefined;
  }

  /** Adds or replaces a group. Removes a group without receivers. */
  set(group: Group): void {
    const replaced = this.find(group.address) === undefined ? 0 : 1;
    const added = group.portIds.length + group.vteps.length === 0 ? [] : [group];
    this.#groups.splice(this.#indexOf(group.address), replaced, ...added);
  }

  /** Returns the index of the first group that does not sort before `address`. */
  #indexOf(address: AddressWords): number {
    let low = 0;
    let high = this.#groups.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (isBefore((this.#groups[middle] as Group).address, address)) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

function isBefore(a: AddressWords, b: AddressWords): boolean {
  if (a.w3 !== b.w3) return a.w3 < b.w3;
  if (a.w2 !== b.w2) return a.w2 < b.w2;
  return a.w1 !== b.w1 ? a.w1 < b.w1 : a.w0 < b.w0;
}
