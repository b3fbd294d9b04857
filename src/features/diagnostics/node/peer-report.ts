import { formatHostPort, formatIp, type Ip } from '../../../core/net/ip.ts';
import { type PeerCounters, SLOT_OF_OTHERS } from '../../../dataplane/peer-counters.ts';
import type { MemberView } from '../../../gossip/member.ts';
import { decodeTags, isWeftMeta } from '../../../gossip/member-tags.ts';
import type { Metrics, Sample } from '../../../io/metrics.ts';
import type { Named } from '../../../node/common/find-named.ts';
import type { MemberReport } from '../../../protocol/messages/diagnostic-messages.ts';
import type { PeerReport } from '../../../protocol/messages/status-messages.ts';

/** Peer with a known VTEP, and its index in the data plane's per-peer traffic counters. */
export interface PlacedPeer {
  readonly node: string;
  readonly hostname?: string;
  readonly address: Ip;
  readonly port: number;
  readonly slot: number;
}

/** Index of the current protocol version in a member's memberlist version array. */
const PROTOCOL_CURRENT = 2;

/** Control and format characters, which a member's text must not bring to a terminal. */
const CONTROLS = /[\p{Cc}\p{Cf}]/gu;

/** Returns a peer's display name: its host name, or its node id if the host name is unknown. */
export function peerName({ hostname, node }: PlacedPeer): string {
  return hostname ?? node;
}

/** Reports each peer that has counters of its own, by name. */
export function peerReports(peers: readonly PlacedPeer[], counters: PeerCounters): PeerReport[] {
  const apart = peers.filter(({ slot }) => slot !== SLOT_OF_OTHERS);
  const reports = apart.map((peer) => {
    const counted = counters.read(peer.slot);
    return {
      id: peer.node,
      name: peerName(peer),
      address: formatIp(peer.address),
      port: peer.port,
      datagrams: { in: counted['datagrams-in'], out: counted['datagrams-out'] },
      bytes: { in: counted['bytes-in'], out: counted['bytes-out'] },
      drops: { in: counted['drops-in'], out: counted['drops-out'] },
    };
  });
  return reports.sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : 0));
}

/** Describes members. `nodes` has the announced host names; others come from the tag. */
export function memberReports(
  members: readonly MemberView[],
  nodes: readonly Named[],
): MemberReport[] {
  const names = new Map(nodes.map(({ id, name }) => [id, name]));
  return members.map(({ name: id, address, port, state, incarnation, versions, meta }) => {
    const tags = decodeTags(meta);
    return {
      name: printable(names.get(id) ?? (isWeftMeta(meta) ? tags.get('hostname') : undefined) ?? id),
      id: printable(id),
      address: formatHostPort(address, port),
      state,
      incarnation,
      protocol: versions[PROTOCOL_CURRENT] ?? 0,
      tags: Object.fromEntries(
        Array.from(tags, ([tag, value]) => [printable(tag), printable(value)]),
      ),
    };
  });
}

function printable(text: string): string {
  return text.replaceAll(CONTROLS, '\ufffd');
}

export function addPeerMetrics(metrics: Metrics, peers: () => readonly PeerReport[]): void {
  const perPeer = (read: (peer: PeerReport) => number) => () =>
    peers().map((peer): Sample => [peer.id, peer.address, read(peer)]);
  metrics.add({
    'weft_peer_rx_datagrams_total{node,vtep}': {
      help: 'Datagrams from another node.',
      read: perPeer(({ datagrams }) => datagrams.in),
    },
    'weft_peer_rx_bytes_total{node,vtep}': {
      help: 'Bytes of datagrams from another node.',
      read: perPeer(({ bytes }) => bytes.in),
    },
    'weft_peer_rx_drops_total{node,vtep}': {
      help: 'Datagrams from another node that were dropped.',
      read: perPeer(({ drops }) => drops.in),
    },
    'weft_peer_tx_datagrams_total{node,vtep}': {
      help: 'Datagrams to another node.',
      read: perPeer(({ datagrams }) => datagrams.out),
    },
    'weft_peer_tx_bytes_total{node,vtep}': {
      help: 'Bytes of datagrams to another node.',
      read: perPeer(({ bytes }) => bytes.out),
    },
    'weft_peer_tx_drops_total{node,vtep}': {
      help: 'Frames for another node that were dropped.',
      read: perPeer(({ drops }) => drops.out),
    },
  });
}
