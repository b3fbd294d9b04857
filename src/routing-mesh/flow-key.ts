import { AddressWords } from '../core/address-words.ts';

/** Packs a scope and an IP protocol into the `owner` word of a flow key. */
export function packOwner(scope: number, protocol: number): number {
  return scope | (protocol << 24);
}

/** Extracts the scope from the `owner` word of a flow key. */
export function scopeOf(owner: number): number {
  return owner & 0xff_ffff;
}

/** Extracts the IP protocol from the `owner` word of a flow key. */
export function protocolOf(owner: number): number {
  return owner >>> 24;
}

/** Packs two ports into the signed 32-bit `ports` word of a flow key. */
export function packPorts(source: number, destination: number): number {
  return (source << 16) | destination;
}

/** Key of one direction of a flow: scope and 5-tuple. The object is reused. */
export class FlowKey {
  /** Scope in the low 24 bits, IP protocol in the high 8. */
  owner = 0;
  /** Source and destination address, both of the same family. */
  readonly source: AddressWords = new AddressWords();
  readonly destination: AddressWords = new AddressWords();
  /**
   * Source port in the high 16 bits, destination port in the low 16 bits. ICMP echo uses its
   * identifier for both.
   */
  ports = 0;

  /** Sets all fields of the key, copying both addresses. */
  set(owner: number, source: AddressWords, destination: AddressWords, ports: number): void {
    this.owner = owner;
    this.source.copy(source);
    this.destination.copy(destination);
    this.ports = ports;
  }

  /** Sets this key to the reply direction of the given key. */
  setReplyTo({ owner, source, destination, ports }: FlowKey): void {
    this.set(owner, destination, source, packPorts(ports & 0xffff, ports >>> 16));
  }
}
