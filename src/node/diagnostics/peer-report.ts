import { formatHostPort, formatIp, type Ip } from '../../core/ip.ts';
import { type PeerCounters, SLOT_OF_OTHERS } from '../../dataplane/peer-counters.ts';
import type { MemberView } from '../../gossip/member.ts';
import { decodeTags, isWeftMeta } from '../../gossip/member-tags.ts';
import type { Named } from '../common/find-named.ts';

/** Another node whose VTEP is known. */
export interface PlacedPeer {
  /** Id of the node. */
  readonly node: string;
  readonly hostname?: string;
  readonly address: Ip;
  readonly port: number;
  /** Where it is counted. */
  readonly slot: number;
}

/** What went to and came from a direction's other end. */
interface Directions {
  readonly in: number;
  readonly out: number;
}

/** The name of a node for people: its hostname, or its id where that is not known. */
export function peerName({ hostname, node }: PlacedPeer): string {
  return hostname ?? node;
}

/** What `weft status` and the metrics show of another node. */
export interface PeerReport {
  readonly id: string;
  readonly name: string;
  /** Of its VTEP. */
  readonly address: string;
  readonly port: number;
  readonly datagrams: Directions;
  /** Payload bytes of the datagrams. */
  readonly bytes: Directions;
  readonly drops: Directions;
}

/** What was counted of each peer that is counted apart, by name. */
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

/** Where the protocol version that a member speaks is among its versions. */
const PROTOCOL_CURRENT = 2;

/** A member of gossip, as `GET /weft/gossip/members` shows it. */
export interface MemberReport {
  /** Its host's, or what gossip calls it where that is not known. */
  readonly name: string;
  /** What gossip calls it: the id of a node, or a name that a serf agent gave itself. */
  readonly id: string;
  /** `host:port` of its gossip. */
  readonly address: string;
  readonly state: string;
  readonly incarnation: number;
  /** memberlist's, that it speaks; 0 if it has not said. */
  readonly protocol: number;
  /** What it says about itself, as serf's agents do. */
  readonly tags: Readonly<Record<string, string>>;
}

/** What must not get to a terminal: these texts are whatever a member sends. */
const CONTROLS = /[\p{Cc}\p{Cf}]/gu;

/** @param nodes - Host names by node, as live ones announce them; of others, their tag tells. */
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
