import { type Ip, ipWords, isIpv6 } from '../core/ip.ts';
import { nameKey, nameOf, splitName } from './name.ts';
import { TYPE } from './protocol.ts';
import type { NumberedEndpoint, ServiceHead, ZoneEndpoint } from './zone.ts';

/** An address as its record has it. */
export interface AddressData {
  readonly type: typeof TYPE.a | typeof TYPE.aaaa;
  readonly bytes: Uint8Array;
}

/** The data of the record of an address: of type A or AAAA (RFC 3596). */
export function addressData(address: Ip): AddressData {
  const words = ipWords(address);
  const isV6 = isIpv6(address);
  const bytes = new Uint8Array(isV6 ? 16 : 4);
  const view = new DataView(bytes.buffer);
  for (const [index, value] of (isV6 ? words : words.slice(3)).entries()) {
    view.setInt32(4 * index, value);
  }
  return { type: isV6 ? TYPE.aaaa : TYPE.a, bytes };
}

/** A task or container of a network's index. */
export class EndpointEntry {
  readonly endpoint: ZoneEndpoint;
  readonly #service: string | undefined;
  #addresses: readonly AddressData[] | undefined;

  /** @param service - Name of the service that it is behind. */
  constructor(endpoint: ZoneEndpoint, service: string | undefined) {
    this.endpoint = endpoint;
    this.#service = service;
  }

  /** Records of its addresses, made when they are first asked for: most never are. */
  get addresses(): readonly AddressData[] {
    this.#addresses ??= this.endpoint.addresses.map(addressData);
    return this.#addresses;
  }

  /** What it is called where it has one name: its first; undefined if none can be one. */
  get mainName(): string | undefined {
    for (const name of this.endpoint.names) {
      const main = nameOf(name);
      if (main !== undefined) return main;
    }
    return undefined;
  }

  /**
   * All that it is found by: its names, and of a task's name `SERVICE.SLOT.ID` also `SERVICE.SLOT`, which
   * stays the same from one task of the slot to the next.
   */
  keys(): ReadonlySet<string> {
    const keys = new Set<string>();
    const slotOf = this.#service === undefined ? undefined : nameOf(this.#service);
    for (const words of this.endpoint.names) {
      const name = nameOf(words);
      if (name === undefined) continue;
      keys.add(nameKey(name));
      if (slotOf === undefined || !name.startsWith(`${slotOf}.`)) continue;
      const labels = splitName(name.slice(slotOf.length + 1));
      if (labels.length === 2) keys.add(nameKey(`${slotOf}.${labels[0]}`));
    }
    return keys;
  }
}

/** A service of a network's index. */
export class ServiceEntry {
  #head: ServiceHead;
  #vips: readonly AddressData[] | undefined;
  /** By the numbers of their changes. */
  readonly endpoints: Map<number, EndpointEntry> = new Map();
  #serving: readonly EndpointEntry[] | undefined;

  constructor(head: ServiceHead) {
    this.#head = head;
  }

  get head(): ServiceHead {
    return this.#head;
  }

  set head(head: ServiceHead) {
    this.#head = head;
    this.#vips = undefined;
  }

  /** Records of its virtual addresses, made when they are first asked for. */
  get vips(): readonly AddressData[] {
    this.#vips ??= this.#head.vips.map(addressData);
    return this.#vips;
  }

  /** Those that take new flows. */
  get serving(): readonly EndpointEntry[] {
    this.#serving ??= [...this.endpoints.values()].filter(({ endpoint }) => endpoint.serves);
    return this.#serving;
  }

  /** What it is called where it has one name; undefined if that cannot be one. */
  get mainName(): string | undefined {
    return nameOf(this.#head.name);
  }

  /** Its endpoints are others now. */
  changed(): void {
    this.#serving = undefined;
  }

  nameKeys(): readonly string[] {
    return keysOf([this.#head.name]);
  }

  aliasKeys(): readonly string[] {
    return keysOf(this.#head.aliases);
  }

  numbered(): NumberedEndpoint[] {
    return [...this.endpoints].map(([id, { endpoint }]) => ({ id, endpoint }));
  }
}

function keysOf(names: readonly string[]): readonly string[] {
  const keys = names.flatMap((name) => nameOf(name) ?? []).map(nameKey);
  return [...new Set(keys)];
}
