import { AddressMap } from './address-map.ts';
import { AddressWords } from './address-words.ts';
import { type IpCidr, isIpv6Cidr } from './cidr.ts';

/** Prefix length of the IPv4-mapped address range. */
const IPV4_MAPPED_BITS = 96;
const WORD_BITS = 32;

/** Table of all subnets that have the same prefix length. */
class Length<Value> {
  readonly bits: number;
  readonly subnets = new AddressMap<Value>();
  readonly #mask: AddressWords;

  constructor(bits: number) {
    this.bits = bits;
    this.#mask = maskOf(bits);
  }

  /** Returns the value of the subnet that contains an address. `key` is a scratch object. */
  find({ w0, w1, w2, w3 }: AddressWords, key: AddressWords): Value | undefined {
    const mask = this.#mask;
    key.set(w0 & mask.w0, w1 & mask.w1, w2 & mask.w2, w3 & mask.w3);
    return this.subnets.find(key);
  }
}

/**
 * Map from IPv4 and IPv6 subnets to values, with longest-prefix match. A lookup costs one hash
 * lookup per distinct prefix length. The caller must keep the map's size BOUNDED.
 */
export class SubnetMap<Value> {
  /** One table per prefix length, longest first. BOUNDED by the number of possible lengths. */
  #lengths: readonly Length<Value>[] = [];
  readonly #key = new AddressWords();

  /** Looks up an IP address in the subnet map by longest-prefix match. Allocates no memory. */
  find(address: AddressWords): Value | undefined {
    const lengths = this.#lengths;
    for (let index = 0; index < lengths.length; index += 1) {
      const found = lengths[index]?.find(address, this.#key);
      if (found !== undefined) return found;
    }
    return undefined;
  }

  /** Looks up a subnet by exact match. Allocates memory, so the packet path must not call it. */
  get(subnet: IpCidr): Value | undefined {
    const bits = bitsOf(subnet);
    return this.#lengths.find((one) => one.bits === bits)?.subnets.get(subnet.address);
  }

  set(subnet: IpCidr, value: Value): void {
    const bits = bitsOf(subnet);
    let length = this.#lengths.find((one) => one.bits === bits);
    if (length === undefined) {
      length = new Length<Value>(bits);
      this.#lengths = [...this.#lengths, length].sort((a, b) => b.bits - a.bits);
    }
    length.subnets.set(subnet.address, value);
  }

  delete(subnet: IpCidr): boolean {
    const bits = bitsOf(subnet);
    const length = this.#lengths.find((one) => one.bits === bits);
    if (length?.subnets.delete(subnet.address) !== true) return false;
    if (length.subnets.size === 0) this.#lengths = this.#lengths.filter((one) => one !== length);
    return true;
  }
}

/** Returns a subnet's prefix length in the 128-bit space, where IPv4 subnets are IPv4-mapped. */
function bitsOf(subnet: IpCidr): number {
  return isIpv6Cidr(subnet) ? subnet.prefix : IPV4_MAPPED_BITS + subnet.prefix;
}

/** Returns one 32-bit word of a 128-bit netmask. Index 0 is the most significant word. */
function maskWord(bits: number, index: number): number {
  const here = Math.min(Math.max(bits - index * WORD_BITS, 0), WORD_BITS);
  return here === 0 ? 0 : -1 << (WORD_BITS - here);
}

/** IPv4 or IPv6 subnet whose tests allocate no memory. */
export class SubnetWords {
  readonly #bits: number;
  readonly #base: AddressWords;
  readonly #mask: AddressWords;

  constructor(subnet: IpCidr) {
    this.#bits = bitsOf(subnet);
    this.#base = AddressWords.of(subnet.address);
    this.#mask = maskOf(this.#bits);
  }

  /** Checks whether the subnet contains `address`. An IPv6 subnet contains no IPv4 address. */
  contains(address: AddressWords): boolean {
    const base = this.#base;
    const mask = this.#mask;
    return (
      (address.w3 & mask.w3) === base.w3 &&
      (address.w2 & mask.w2) === base.w2 &&
      (address.w1 & mask.w1) === base.w1 &&
      (address.w0 & mask.w0) === base.w0 &&
      address.isIpv4 === base.isIpv4
    );
  }

  /** Checks whether the subnet contains every address of `other`. */
  covers(other: SubnetWords): boolean {
    return other.#bits >= this.#bits && this.contains(other.#base);
  }
}

function maskOf(bits: number): AddressWords {
  const mask = new AddressWords();
  mask.set(maskWord(bits, 0), maskWord(bits, 1), maskWord(bits, 2), maskWord(bits, 3));
  return mask;
}
