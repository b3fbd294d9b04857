import { type Ip, ipWords, isIpv6 } from '../core/net/ip.ts';
import { nameKey, nameOf, splitName } from './name.ts';
import { TYPE } from './protocol.ts';
import type { NumberedEndpoint, ServiceHead, ZoneEndpoint } from './zone.ts';

export interface AddressData {
  readonly type: typeof TYPE.a | typeof TYPE.aaaa;
  readonly bytes: Uint8Array;
}

/** Encodes an address as the RDATA of an A or AAAA record (RFC 3596). */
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

/** Task or container in the DNS name index of a network. */
export class EndpointEntry {
  readonly endpoint: ZoneEndpoint;
  /** Name of the endpoint's service, if the endpoint is a backend. */
  readonly service: string | undefined;
  #addresses: readonly AddressData[] | undefined;

  constructor(endpoint: ZoneEndpoint, service: string | undefined) {
    this.endpoint = endpoint;
    this.service = service;
  }

  /** RDATA of the A and AAAA records. Built on first use: most endpoints are never queried. */
  get addresses(): readonly AddressData[] {
    this.#addresses ??= this.endpoint.addresses.map(addressData);
    return this.#addresses;
  }

  /** First valid name, if any, for PTR and SRV records. */
  get mainName(): string | undefined {
    for (const name of this.endpoint.names) {
      const main = nameOf(name);
      if (main !== undefined) return main;
    }
    return undefined;
  }

  /**
   * Returns the DNS names under which the endpoint is indexed. A task named `SERVICE.SLOT.ID` is
   * also indexed as `SERVICE.SLOT`, which stays valid when the task is replaced.
   */
  keys(): ReadonlySet<string> {
    const keys = new Set<string>();
    const slotOf = this.service === undefined ? undefined : nameOf(this.service);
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

/** Service in the DNS name index of a network. */
export class ServiceEntry {
  #head: ServiceHead;
  #vips: readonly AddressData[] | undefined;
  /** Backends of the service, keyed by {@link NumberedEndpoint.id}. */
  readonly endpoints: Map<number, EndpointEntry> = new Map();
  #serving: readonly EndpointEntry[] | undefined;
  #starting: readonly EndpointEntry[] | undefined;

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

  /** RDATA of the A and AAAA records for the service's VIPs, built on first use. */
  get vips(): readonly AddressData[] {
    this.#vips ??= this.#head.vips.map(addressData);
    return this.#vips;
  }

  /** Backends of the service that may get new connections. */
  get serving(): readonly EndpointEntry[] {
    this.#serving ??= [...this.endpoints.values()].filter(({ endpoint }) => endpoint.serves);
    return this.#serving;
  }

  /** Tasks of the service that are not ready yet. */
  get starting(): readonly EndpointEntry[] {
    this.#starting ??= [...this.endpoints.values()].filter(({ endpoint }) => endpoint.isStarting);
    return this.#starting;
  }

  /** Name for PTR records. Undefined if the service's name is not valid in DNS. */
  get mainName(): string | undefined {
    return nameOf(this.#head.name);
  }

  /** Invalidates {@link serving} and {@link starting}. Must be called after the endpoints change. */
  changed(): void {
    this.#serving = undefined;
    this.#starting = undefined;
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
