import { AddressWords } from './address-words.ts';
import type { Ip } from './ip.ts';

/** Entry of an {@link AddressMap}. Entries with the same hash form a linked list. */
class Entry<Value> extends AddressWords {
  value: Value;
  next: Entry<Value> | undefined;

  constructor(address: AddressWords, value: Value, next: Entry<Value> | undefined) {
    super();
    this.copy(address);
    this.value = value;
    this.next = next;
  }
}

/**
 * Hash map with IPv4 and IPv6 addresses as keys. A lookup by {@link AddressWords} allocates no
 * memory. The caller must keep the map's size BOUNDED. The hash function has no secret seed, so an
 * attacker must not be able to choose the addresses.
 */
export class AddressMap<Value> {
  // Collision chains by hash: a signed 32-bit integer, which V8 looks up without allocating.
  readonly #chains = new Map<number, Entry<Value>>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** Looks up an IP address in the map. The lookup allocates no memory. */
  find(address: AddressWords): Value | undefined {
    return this.#entry(address)?.value;
  }

  /** Allocates memory, so the packet path uses {@link find} instead. */
  get(ip: Ip): Value | undefined {
    return this.find(AddressWords.of(ip));
  }

  set(ip: Ip, value: Value): void {
    const address = AddressWords.of(ip);
    const known = this.#entry(address);
    if (known !== undefined) {
      known.value = value;
      return;
    }
    const hash = hashOf(address);
    this.#chains.set(hash, new Entry(address, value, this.#chains.get(hash)));
    this.#size += 1;
  }

  delete(ip: Ip): boolean {
    const address = AddressWords.of(ip);
    const hash = hashOf(address);
    let previous: Entry<Value> | undefined;
    for (let entry = this.#chains.get(hash); entry !== undefined; entry = entry.next) {
      if (!entry.equals(address)) {
        previous = entry;
        continue;
      }
      if (previous !== undefined) previous.next = entry.next;
      else if (entry.next !== undefined) this.#chains.set(hash, entry.next);
      else this.#chains.delete(hash);
      this.#size -= 1;
      return true;
    }
    return false;
  }

  *values(): Generator<Value> {
    for (const first of this.#chains.values()) {
      for (let entry: Entry<Value> | undefined = first; entry !== undefined; entry = entry.next) {
        yield entry.value;
      }
    }
  }

  #entry(address: AddressWords): Entry<Value> | undefined {
    let entry = this.#chains.get(hashOf(address));
    while (entry !== undefined && !entry.equals(address)) entry = entry.next;
    return entry;
  }
}

/** No two IPv4 addresses collide, nor IPv6 addresses that differ only in the last word. */
function hashOf({ w0, w1, w2, w3 }: AddressWords): number {
  const upper =
    Math.imul(w0, 0x9e37_79b1) ^ Math.imul(w1, 0x85eb_ca77) ^ Math.imul(w2, 0xc2b2_ae3d);
  return upper ^ w3;
}
