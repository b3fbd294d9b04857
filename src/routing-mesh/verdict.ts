import { AddressWords } from '../core/address-words.ts';

/**
 * Pseudo-VNI of the host interface, used for published ports and the host's own traffic. Every
 * other `scope` value is a real VNI.
 */
export const HOST_SCOPE = 0;

/**
 * Result of the routing mesh for a packet. Only `forward` rewrites the packet.
 * - `pass`: no VIP or flow applies; switch the packet by its addresses
 * - `forward`: send to the new destination in {@link Verdict.outScope}, which may be the host
 *   interface
 * - `viaVtep`: send to {@link Verdict.vtep} as a routed packet in the same scope
 * - `echo`: reply to a ping of a VIP (`writeEchoReply`)
 * - `port-taken`: the SYN's 4-tuple conflicts with a connection through another node
 * - `reset`: reply with a TCP reset (`writeTcpReset`)
 * - `drop`: drop for {@link Verdict.dropReason}
 */
export type VerdictKind = 'pass' | 'forward' | 'viaVtep' | 'echo' | 'port-taken' | 'reset' | 'drop';

/**
 * Reason for a `drop` or `reset` verdict; 'none' for other verdicts:
 * - `no-backend`: the service has no eligible backend
 * - `backend-gone`: the flow's backend has left the service
 * - `fragment-without-first`: the datagram's first fragment, which has the ports, was never seen
 * - `unsupported-protocol`: the packet is not TCP, UDP or an echo request
 * - `no-flow`: an ICMP error matches no flow
 * - `no-port`: every source port tried conflicts with another flow
 */
export type MeshDrop =
  | 'none'
  | 'no-backend'
  | 'backend-gone'
  | 'fragment-without-first'
  | 'unsupported-protocol'
  | 'no-flow'
  | 'no-port';

/**
 * Result of the routing mesh for one packet. The object is reused, and each call sets every field.
 */
export class Verdict {
  kind: VerdictKind = 'pass';
  dropReason: MeshDrop = 'none';
  /**
   * VNI on which the packet is forwarded after NAT, or {@link HOST_SCOPE} for the host interface.
   */
  outScope = 0;
  /**
   * Address and UDP port of the VTEP to send a reply through (verdict `viaVtep`). Its address
   * family may differ from the packet's.
   */
  readonly vtep: AddressWords = new AddressWords();
  vtepPort = 0;
  /** True if NAT rewrote the frame's bytes and its parsed headers. */
  changed = false;
}

/** Overlay destination of a packet from the host. The object is reused for every frame. */
export class HostTarget {
  /** VNI of the overlay network to which the host sent the packet. */
  scope = 0;
  /** True if the host's packet is addressed directly to an endpoint, such as a task. */
  isEndpoint = false;
}

/** Origin of a frame from the underlay. The object is reused for every frame. */
export class VtepOrigin {
  /** VNI in the frame's VXLAN header. */
  scope = 0;
  readonly vtep: AddressWords = new AddressWords();
  vtepPort = 0;
  /**
   * True if the peer routed the frame (source MAC is GATEWAY_MAC), so the client is outside the
   * overlay.
   */
  routed = false;
}
