import { AddressWords } from '../../core/net/address-words.ts';

export function packOwner(scope: number, protocol: number): number {
  return scope | (protocol << 24);
}

export function scopeOf(owner: number): number {
  return owner & 0xff_ffff;
}

export function protocolOf(owner: number): number {
  return owner >>> 24;
}

/** Packs two ports into the signed 32-bit `ports` word of a flow key. */
export function packPorts(source: number, destination: number): number {
  return (source << 16) | destination;
}

/**
 * Returns the ports of a ping. The identifier is the client's port, and the server has port 0. Two
 * tasks can thus ping each other with the same identifier.
 */
export function pingPorts(identifier: number, isRequest: boolean): number {
  return isRequest ? packPorts(identifier, 0) : identifier;
}

/** Key for one direction of a flow: VNI (or HOST_SCOPE) and 5-tuple. The object is reused. */
export class FlowKey {
  /** VNI or HOST_SCOPE of the flow in the low 24 bits, IP protocol in the high 8 bits. */
  owner = 0;
  /** Source and destination address, both of the same family. */
  readonly source: AddressWords = new AddressWords();
  readonly destination: AddressWords = new AddressWords();
  /** Source port in the high 16 bits, destination in the low. See {@link pingPorts}. */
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

  /** Sets this key to the reply direction of another, by swapping addresses and ports. */
  setReplyTo({ owner, source, destination, ports }: FlowKey): void {
    this.set(owner, destination, source, packPorts(ports & 0xffff, ports >>> 16));
  }
}
