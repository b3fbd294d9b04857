import type { FirewallDrop } from './doctor-facts.ts';
import { type ModelPacket, type ModelTable, predictDrops } from './firewall-model.ts';

/** Port of a client, from Linux's default range of ephemeral ports. */
const CLIENT_PORT = 50_000;
/** Size of a packet without much payload. */
const SMALL_BYTES = 80;
const INCOMING = ['ingress', 'prerouting', 'input'];
const OUTGOING = ['output', 'postrouting', 'egress'];

/** Traffic between this host and a peer, or of a published port. */
export interface Exchange {
  readonly role: FirewallDrop['role'];
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
  /** True for VXLAN, which bypasses connection tracking and fills whole packets. */
  readonly isTunnel?: boolean;
  /** Absent if the peer is unknown. */
  readonly peer?: { readonly id: string; readonly address: string };
}

/** Side of this host in an exchange. */
export interface OwnSide {
  readonly address: string;
  readonly device: string;
  readonly mtuBytes: number;
  /** Name of weft's host interface. */
  readonly hostDevice: string;
}

/** Predicts which rules drop the packets of an exchange. */
export function exchangeDrops(
  tables: readonly ModelTable[],
  own: OwnSide,
  exchange: Exchange,
): FirewallDrop[] {
  const { role, protocol, port, isTunnel = false, peer } = exchange;
  const peers = peer === undefined ? [] : [peer.id];
  const predict = (isReply: boolean, bytes: number): FirewallDrop[] => {
    const packet = { ...packetOf(own, exchange, isReply), bytes };
    const local = packet.outDevice === '' ? INCOMING : OUTGOING;
    return predictDrops(tables, role === 'router' ? ['forward'] : local, packet).map((drop) => ({
      ...drop,
      role,
      isReply,
      port: `${port}/${protocol}`,
      peers,
    }));
  };
  const drops = predict(false, SMALL_BYTES);
  if (protocol === 'tcp') return [...drops, ...predict(true, SMALL_BYTES)];
  if (drops.length > 0 || !isTunnel) return drops;
  return predict(false, own.mtuBytes).map((drop) => ({ ...drop, when: 'large' }));
}

/** Merges the drops that differ only in their peers. */
export function mergeDrops(drops: readonly FirewallDrop[]): FirewallDrop[] {
  const groups = Map.groupBy(drops, (drop) => JSON.stringify({ ...drop, peers: [] }));
  return [...groups.values()].flatMap((same) =>
    same.slice(0, 1).map((first) => ({ ...first, peers: same.flatMap(({ peers }) => peers) })),
  );
}

function packetOf(
  { address, device, hostDevice }: OwnSide,
  { role, protocol, port, isTunnel = false, peer }: Exchange,
  isReply: boolean,
): Omit<ModelPacket, 'bytes'> {
  const isIncoming = (role === 'client') === isReply;
  const [inner, innerAddress] = role === 'router' ? [hostDevice, undefined] : ['', address];
  const first = isTunnel ? 'untracked' : 'new';
  return {
    family: address.includes(':') ? 'ip6' : 'ip',
    protocol,
    source: isIncoming ? peer?.address : innerAddress,
    destination: isIncoming ? innerAddress : peer?.address,
    sourcePort: isReply ? port : CLIENT_PORT,
    port: isReply ? CLIENT_PORT : port,
    inDevice: isIncoming ? device : inner,
    outDevice: isIncoming ? inner : device,
    state: isReply ? 'established' : first,
    isDnat: role === 'router',
  };
}
