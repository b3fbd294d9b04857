import { macOfIpv4 } from '../../src/core/net/address.ts';
import { formatIp, ipFromWords, ipWords, parseIp, writeIp16 } from '../../src/core/net/ip.ts';
import { PROTO_ICMPV6 } from '../../src/core/net/packet.ts';
import { endpoint, frame, type PacketSpec } from '../routing-mesh/packets.ts';
import { writeMac } from '../support/samples/macs.ts';

/** Description of a test Neighbor Solicitation. Omitted fields get simple defaults. */
export interface SolicitationSpec {
  /** Source address; `::` for a duplicate address probe. */
  readonly from: string;
  readonly target: string;
  /** Source MAC. Default: derived from the source address. */
  readonly fromMac?: number;
  /** Destination address. Default: the target's solicited-node address. */
  readonly to?: string;
  /** Raw options. Default: a source link-layer address option, or none for a probe. */
  readonly options?: Uint8Array;
  readonly type?: number;
  readonly hopLimit?: number;
  readonly ip?: Partial<PacketSpec>;
}

/**
 * Returns the solicited-node multicast address `ff02::1:ffXX:XXXX` of `target` (RFC 4291 section
 * 2.7.1).
 */
export function solicitedNode(target: string): string {
  const low = ipWords(parseIp(target))[3];
  return formatIp(ipFromWords(0xff02_0000 | 0, 0, 1, 0xff00_0000 | (low & 0xff_ffff)));
}

function linkLayerOption(mac: number): Uint8Array {
  const option = new Uint8Array(8);
  option.set([1, 1]);
  writeMac(new DataView(option.buffer), 2, mac);
  return option;
}

/** Builds a Neighbor Solicitation frame with correct checksums (RFC 4861 section 4.3). */
export function solicitation(spec: SolicitationSpec): Uint8Array<ArrayBuffer> {
  const { from, target, type = 135, hopLimit = 255 } = spec;
  const mac = spec.fromMac ?? macOfIpv4(ipWords(endpoint(from).address)[3] >>> 0);
  const to = spec.to ?? solicitedNode(target);
  const options = spec.options ?? (from === '::' ? new Uint8Array(0) : linkLayerOption(mac));
  const payload = new Uint8Array(16 + options.length);
  writeIp16(new DataView(payload.buffer), 0, parseIp(target));
  payload.set(options, 16);
  const view = frame({ from, to, protocol: PROTO_ICMPV6, icmpType: type, payload, ...spec.ip });
  writeMac(view, 0, 0x3333_0000_0000 + (ipWords(parseIp(to))[3] >>> 0));
  writeMac(view, 6, mac);
  view.setUint8(21, hopLimit);
  return new Uint8Array(view.buffer as ArrayBuffer);
}
