import { DNS_PORT } from '../../../dataplane/host-networks.ts';
import {
  type FirewallDrop,
  ITEMS_MAX,
  type Lookup,
  PEERS_MAX,
} from '../../../protocol/messages/doctor-examination.ts';
import { type ModelPacket, type ModelTable, predictDrops } from './firewall-model.ts';

/** Port of a client, from Linux's default range of ephemeral ports. */
const CLIENT_PORT = 50_000;
/** Size of a packet without much payload. */
const SMALL_BYTES = 80;
const INCOMING = ['ingress', 'prerouting', 'input'];
const OUTGOING = ['output', 'postrouting', 'egress'];

/** Address of a host in the packets, and its advertised address, which NAT makes differ. */
interface Addresses {
  readonly address: string;
  readonly advertised?: string | undefined;
}

/** Traffic between this host and a peer, of a published port, or to the DNS server. */
export interface Exchange {
  readonly role: FirewallDrop['role'];
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
  /** True for VXLAN, which bypasses connection tracking and fills whole packets. */
  readonly isTunnel?: boolean;
  /** Absent if the peer is unknown. */
  readonly peer?: { readonly id: string } & Addresses;
  /** Addresses of a task's DNS query. Absent if the host has no networks yet. */
  readonly lookup?: Lookup | undefined;
}

export interface OwnSide extends Addresses {
  readonly device: string;
  readonly mtuBytes: number;
  readonly hostDevice: string;
}

/** Lists the traffic of a task's lookup. A resolver repeats its query over TCP for a large answer. */
export function lookupExchanges(lookup?: Lookup): Exchange[] {
  const protocols = ['udp', 'tcp'] as const;
  return protocols.map((protocol) => ({ role: 'resolver', protocol, port: DNS_PORT, lookup }));
}

/** Checks whether an exchange uses IPv6. Tasks send their queries over IPv4. */
export function usesIpv6({ address }: OwnSide, { role }: Exchange): boolean {
  return role !== 'resolver' && address.includes(':');
}

/** Predicts which rules drop the packets of an exchange, and marks those that overlook NAT. */
export function exchangeDrops(
  tables: readonly ModelTable[],
  own: OwnSide,
  exchange: Exchange,
): FirewallDrop[] {
  const drops = dropsOf(tables, own, exchange);
  const { peer } = exchange;
  if (peer === undefined || drops.length === 0) return drops;
  const localAddresses = [own, peer]
    .filter(({ address, advertised = address }) => advertised !== address)
    .map(({ address }) => address);
  if (localAddresses.length === 0) return drops;
  const outer = <Side extends Addresses>(side: Side): Side => ({
    ...side,
    address: side.advertised ?? side.address,
  });
  const wouldPass = dropsOf(tables, outer(own), { ...exchange, peer: outer(peer) }).length === 0;
  return wouldPass ? drops.map((drop) => ({ ...drop, localAddresses })) : drops;
}

function dropsOf(tables: readonly ModelTable[], own: OwnSide, exchange: Exchange): FirewallDrop[] {
  const { role, protocol, port, isTunnel = false, peer } = exchange;
  const peers = peer === undefined ? [] : [peer.id];
  const predict = (isReply: boolean, changes: Partial<ModelPacket> = {}): FirewallDrop[] => {
    const packet = { ...packetOf(own, exchange, isReply), ...changes };
    const local = packet.outDevice === '' ? INCOMING : OUTGOING;
    return predictDrops(tables, role === 'router' ? ['forward'] : local, packet).map((drop) => ({
      ...drop,
      role,
      isReply,
      port: `${port}/${protocol}`,
      peers,
    }));
  };
  const drops = predict(false);
  if (protocol === 'tcp' || role === 'resolver') return [...drops, ...predict(true)];
  if (!isTunnel) return drops;
  if (drops.length === 0) {
    return predict(false, { bytes: own.mtuBytes }).map((drop) => ({ ...drop, when: 'large' }));
  }
  const ifTracked = predict(false, { state: 'new' }).filter(({ when }) => when === 'always');
  const baseOf = ({ rule }: FirewallDrop) => `${rule.program} ${rule.table} ${rule.baseChain}`;
  return drops.map((drop) =>
    drop.when === 'always' && !ifTracked.map(baseOf).includes(baseOf(drop))
      ? { ...drop, needsTracking: true }
      : drop,
  );
}

/** Merges the drops that differ only in their peers. */
export function mergeDrops(drops: readonly FirewallDrop[]): FirewallDrop[] {
  const groups = Map.groupBy(drops, (drop) =>
    JSON.stringify({ ...drop, peers: [], localAddresses: undefined }),
  );
  return [...groups.values()].flatMap((same) => {
    const peers = same.flatMap((drop) => drop.peers).slice(0, PEERS_MAX);
    const locals = [...new Set(same.flatMap(({ localAddresses = [] }) => localAddresses))];
    const more = locals.length > 0 && { localAddresses: locals.slice(0, ITEMS_MAX) };
    return same.slice(0, 1).map((first) => ({ ...first, peers, ...more }));
  });
}

function packetOf(own: OwnSide, exchange: Exchange, isReply: boolean): ModelPacket {
  const { role, protocol, port, isTunnel = false, peer, lookup } = exchange;
  const { hostDevice } = own;
  const [device, address, other] =
    role === 'resolver'
      ? [hostDevice, lookup?.gateway, lookup?.client]
      : [own.device, own.address, peer?.address];
  const isIncoming = (role === 'client') === isReply;
  const [inner, innerAddress] = role === 'router' ? [hostDevice, undefined] : ['', address];
  const first = isTunnel ? 'untracked' : 'new';
  return {
    family: usesIpv6(own, exchange) ? 'ip6' : 'ip',
    protocol,
    source: isIncoming ? other : innerAddress,
    destination: isIncoming ? innerAddress : other,
    sourcePort: isReply ? port : CLIENT_PORT,
    port: isReply ? CLIENT_PORT : port,
    inDevice: isIncoming ? device : inner,
    outDevice: isIncoming ? inner : device,
    state: isReply ? 'established' : first,
    isDnat: role === 'router',
    bytes: SMALL_BYTES,
  };
}
