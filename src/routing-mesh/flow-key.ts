import { AddressWords } from '../core/net/address-words.ts';

/**
 * Packs a VNI (or HOST_SCOPE) and an IP protocol number into one 32-bit word of a flow table key.
 */
export function packOwner(scope: number, protocol: number): number {
  return scope | (protocol << 24);
}

/**
 * Extracts the VNI (or HOST_SCOPE) from the flow table key's word that packs VNI and IP protocol.
 */
export function scopeOf(owner: number): number {
  return owner & 0xff_ffff;
}

/** Extracts the IP protocol from the flow table key's word that packs VNI and IP protocol. */
export function protocolOf(owner: number): number {
  return owner >>> 24;
}

/** Packs two ports into the signed 32-bit `ports` word of a flow key. */
export function packPorts(source: number, destination: number): number {
  return (source << 16) | destination;
}

/**
 * Flow table key for one direction of a flow: VNI (or HOST_SCOPE) and 5-tuple. The object is
 * reused.
 */
export class FlowKey {
  /** VNI or HOST_SCOPE of the flow in the low 24 bits, IP protocol in the high 8 bits. */
  owner = 0;
  /** Source and destination address, both of the same family. */
  readonly source: AddressWords = new AddressWords();
  readonly destination: AddressWords = new AddressWords();
  /**
   * Source port in the high 16 bits, destination port in the low 16 bits. ICMP echo uses its
   * identifier for both.
   */
  ports = 0;

  /** Sets all fields of the flow key, copying both IP addresses. */
  set(owner: number, source: AddressWords, destination: AddressWords, ports: number): void {
    this.owner = owner;
    this.source.copy(source);
    this.destination.copy(destination);
    this.ports = ports;
  }

  copy({ owner, source, destination, ports }: FlowKey): void {
    this.set(owner, source, destination, ports);
  }

  /**
   * Sets this flow key to the reply direction of the given flow key, by swapping addresses and
   * ports.
   */
  setReplyTo({ owner, source, destination, ports }: FlowKey): void {
    this.set(owner, destination, source, packPorts(ports & 0xffff, ports >>> 16));
  }
}
