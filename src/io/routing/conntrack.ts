import { setImmediate as endOfTurn } from 'node:timers/promises';
import { operationFailed } from '../../core/coded-error.ts';
import { type Ip, isIpv6 } from '../../core/net/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IPPROTO_TCP,
  IPPROTO_UDP,
  NFGENMSG_BYTES,
} from '../linux/kernel-constants.ts';
import {
  attribute,
  attribute32,
  attributesOf,
  ignoring,
  ipIn,
  NETLINK_NETFILTER,
  type NetlinkMessage,
  type NetlinkSocket,
  nested,
  withNetlink,
} from './netlink.ts';

// Constants from linux/netfilter/nfnetlink.h and nfnetlink_conntrack.h.
const NFNL_SUBSYS_CTNETLINK = 1 << 8;
const IPCTNL_MSG_CT_NEW = 0;
const IPCTNL_MSG_CT_GET = 1;
const IPCTNL_MSG_CT_DELETE = 2;
const CTA_TUPLE_ORIG = 1;
const CTA_TUPLE_REPLY = 2;
const CTA_STATUS = 3;
const IPS_SEEN_REPLY = 2;
const CTA_PROTOINFO = 4;
const CTA_PROTOINFO_TCP = 1;
const CTA_PROTOINFO_TCP_STATE = 1;
const CTA_PROTOINFO_TCP_FLAGS_ORIGINAL = 4;
const CTA_PROTOINFO_TCP_FLAGS_REPLY = 5;
const IP_CT_TCP_FLAG_BE_LIBERAL = 8;
const IP_CT_TCP_FLAG_MAXACK_SET = 0x20;
const TCP_CONNTRACK_SYN_SENT = 1;
const TCP_CONNTRACK_SYN_RECV = 2;
const TCP_CONNTRACK_ESTABLISHED = 3;
const TCP_CONNTRACK_TIME_WAIT = 7;
const CTA_ID = 12;
const CTA_ZONE = 18;
const CTA_FILTER = 25;
const CTA_FILTER_ORIG_FLAGS = 1;
const CTA_FILTER_REPLY_FLAGS = 2;
const CTA_FILTER_PROTO_NUM = 1 << 3;
const CTA_TUPLE_IP = 1;
const CTA_TUPLE_PROTO = 2;
const CTA_IP_V4_SRC = 1;
const CTA_IP_V4_DST = 2;
const CTA_IP_V6_SRC = 3;
const CTA_IP_V6_DST = 4;
const CTA_PROTO_NUM = 1;
const CTA_PROTO_SRC_PORT = 2;
const CTA_PROTO_DST_PORT = 3;
const AWAITED: Readonly<Record<number, TrackedConnection['awaits']>> = {
  [TCP_CONNTRACK_SYN_SENT]: 'syn-ack',
  [TCP_CONNTRACK_SYN_RECV]: 'ack',
};
const NOTHING = new Uint8Array();
/** Maximum number of conntrack entries to examine before other work gets a turn. */
const ENTRIES_PER_TURN = 512;

/** Conntrack tuple: the addresses and ports of one direction of a flow. */
export interface FlowEnds {
  readonly source: Ip;
  readonly sourcePort: number;
  readonly destination: Ip;
  readonly destinationPort: number;
}

/** Conntrack entry of a UDP or TCP flow. */
export interface TrackedFlow {
  /** Conntrack tuple of the client's packets before NAT. */
  readonly original: FlowEnds;
  /** Tuple of the expected replies. Its source is the client's destination after NAT. */
  readonly reply: FlowEnds;
}

export interface TrackedConnection extends TrackedFlow {
  /** Next segment of an unfinished handshake. */
  readonly awaits: 'syn-ack' | 'ack' | undefined;
}

/**
 * Deletes the stale entries of UDP flows, so that NAT applies again, and returns their number.
 * `ports` are the original destination ports to consider; undefined selects all.
 */
export async function forgetUdpFlows(
  ports: ReadonlySet<number> | undefined,
  isStale: (flow: TrackedFlow) => boolean,
): Promise<number> {
  return await withNetlink(NETLINK_NETFILTER, async (socket) => {
    let removed = 0;
    for (const family of [AF_INET, AF_INET6]) {
      for (const entry of await listFlows(socket, family, IPPROTO_UDP)) {
        const flow = parseUdpFlow(entry.body, ports);
        if (flow === undefined || !isStale(flow)) continue;
        if (await forget(socket, family, entry)) removed += 1;
      }
    }
    return removed;
  });
}

/** Passes all TCP connections to `destinations` to `select`, and deletes and returns its picks. */
export async function forgetTcpFlows(
  destinations: ReadonlySet<Ip>,
  select: (flows: readonly TrackedConnection[]) => Promise<readonly TrackedConnection[]>,
): Promise<readonly TrackedConnection[]> {
  return await withNetlink(NETLINK_NETFILTER, async (socket) => {
    const found = new Map<TrackedConnection, TcpEntry>(); // The map is BOUNDED by the conntrack table.
    for await (const one of tcpFlowsTo(socket, destinations)) found.set(one.flow, one);
    const selected = new Set(await select([...found.keys()]));
    for (const { flow, family, entry } of found.values()) {
      if (selected.has(flow)) await forget(socket, family, entry);
    }
    return [...selected];
  });
}

/**
 * Makes conntrack accept any sequence number in the existing TCP connections to `destinations`.
 * Conntrack does the same for a connection that it picks up mid-stream.
 *
 * A connection of which this host has seen only the SYN becomes established. Its handshake may have
 * ended through another node, and conntrack would reject all further segments.
 *
 * @returns the connections with a reply, whose end conntrack has not seen
 * @throws {SyscallError} if the kernel refuses to list entries
 */
export async function relaxTcpFlows(destinations: ReadonlySet<Ip>): Promise<TrackedFlow[]> {
  // Even a liberal entry rejects a reset below the highest acknowledgment that it has seen.
  const mask = IP_CT_TCP_FLAG_BE_LIBERAL | IP_CT_TCP_FLAG_MAXACK_SET;
  const valueAndMask = Uint8Array.of(IP_CT_TCP_FLAG_BE_LIBERAL, mask);
  const flags = [CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, CTA_PROTOINFO_TCP_FLAGS_REPLY].map((type) =>
    attribute(type, valueAndMask),
  );
  const established = attribute(CTA_PROTOINFO_TCP_STATE, Uint8Array.of(TCP_CONNTRACK_ESTABLISHED));
  const open: TrackedFlow[] = []; // The list is BOUNDED by the conntrack table.
  await withNetlink(NETLINK_NETFILTER, async (socket) => {
    for await (const { family, entry, flow, state } of tcpFlowsTo(socket, destinations)) {
      const attributes = attributesOf(entry.body, NFGENMSG_BYTES);
      const hasReply = ((attributes.get(CTA_STATUS)?.at(-1) ?? 0) & IPS_SEEN_REPLY) !== 0;
      if (hasReply && state < TCP_CONNTRACK_TIME_WAIT) open.push(flow);
      const isHalfOpen = state === TCP_CONNTRACK_SYN_SENT;
      const change = nested(CTA_PROTOINFO_TCP, isHalfOpen ? [established, ...flags] : flags);
      const body = [header(family), ...identityOf(entry), nested(CTA_PROTOINFO, [change])];
      const type = NFNL_SUBSYS_CTNETLINK | IPCTNL_MSG_CT_NEW;
      await socket.ask({ what: 'change a connection', type, body }).catch(ignoring('ENOENT'));
    }
  });
  return open;
}

interface TcpEntry {
  readonly family: number;
  readonly entry: NetlinkMessage;
  readonly flow: TrackedConnection;
  readonly state: number;
}

async function* tcpFlowsTo(
  socket: NetlinkSocket,
  destinations: ReadonlySet<Ip>,
): AsyncGenerator<TcpEntry> {
  const families = new Set([...destinations].map((ip) => (isIpv6(ip) ? AF_INET6 : AF_INET)));
  for (const family of families) {
    for (const [index, entry] of (await listFlows(socket, family, IPPROTO_TCP)).entries()) {
      if (index % ENTRIES_PER_TURN === ENTRIES_PER_TURN - 1) await endOfTurn();
      const attributes = attributesOf(entry.body, NFGENMSG_BYTES);
      const original = endsOf(attributes.get(CTA_TUPLE_ORIG), IPPROTO_TCP);
      if (original === undefined || !destinations.has(original.destination)) continue;
      const reply = endsOf(attributes.get(CTA_TUPLE_REPLY), IPPROTO_TCP);
      if (reply === undefined) continue;
      const info = attributes.get(CTA_PROTOINFO) ?? NOTHING;
      const tcp = attributesOf(attributesOf(info).get(CTA_PROTOINFO_TCP) ?? NOTHING);
      const state = tcp.get(CTA_PROTOINFO_TCP_STATE)?.[0] ?? 0;
      yield { family, entry, state, flow: { original, reply, awaits: AWAITED[state] } };
    }
  }
}

/** Deletes a conntrack entry. Returns false if the entry has expired since it was listed. */
function forget(socket: NetlinkSocket, family: number, entry: NetlinkMessage): Promise<boolean> {
  const body = [header(family), ...identityOf(entry)];
  const type = NFNL_SUBSYS_CTNETLINK | IPCTNL_MSG_CT_DELETE;
  return socket.ask({ what: 'forget a connection', type, body }).then(
    () => true,
    () => false,
  );
}

function listFlows(
  socket: NetlinkSocket,
  family: number,
  protocol: number,
): Promise<readonly NetlinkMessage[]> {
  return socket.ask({
    what: 'list tracked connections',
    type: NFNL_SUBSYS_CTNETLINK | IPCTNL_MSG_CT_GET,
    isDump: true,
    body: [header(family), ...protocolFilter(protocol)],
  });
}

/** Returns undefined if the flow is not UDP, or its destination port is outside `ports`. */
export function parseUdpFlow(
  body: Uint8Array,
  ports?: ReadonlySet<number>,
): TrackedFlow | undefined {
  const attributes = attributesOf(body, NFGENMSG_BYTES);
  const original = endsOf(attributes.get(CTA_TUPLE_ORIG), IPPROTO_UDP, ports);
  if (original === undefined) return undefined;
  const reply = endsOf(attributes.get(CTA_TUPLE_REPLY), IPPROTO_UDP);
  return reply === undefined ? undefined : { original, reply };
}

/** Builds a dump filter that selects one protocol. Kernels before Linux 5.8 ignore it. */
function protocolFilter(number: number): readonly Uint8Array[] {
  const protocol = nested(CTA_TUPLE_PROTO, [attribute(CTA_PROTO_NUM, Uint8Array.of(number))]);
  const flags = [
    attribute32(CTA_FILTER_ORIG_FLAGS, CTA_FILTER_PROTO_NUM),
    attribute32(CTA_FILTER_REPLY_FLAGS, 0),
  ];
  return [nested(CTA_TUPLE_ORIG, [protocol]), nested(CTA_FILTER, flags)];
}

/** Returns the attributes that identify an entry. A delete without them would flush the table. */
function identityOf({ body }: NetlinkMessage): readonly Uint8Array[] {
  const attributes = attributesOf(body, NFGENMSG_BYTES);
  const tuple = attributes.get(CTA_TUPLE_ORIG);
  if (tuple === undefined)
    throw operationFailed('Cannot forget a connection: its entry has no tuple');
  const [zone, id] = [attributes.get(CTA_ZONE), attributes.get(CTA_ID)];
  return [
    nested(CTA_TUPLE_ORIG, [tuple]),
    ...(zone === undefined ? [] : [attribute(CTA_ZONE, zone)]),
    ...(id === undefined ? [] : [attribute(CTA_ID, id)]),
  ];
}

function header(family: number): Uint8Array {
  return new Uint8Array([family, 0, 0, 0]);
}

/** Returns undefined for another protocol or a port outside `ports`, before parsing addresses. */
function endsOf(
  tuple: Uint8Array | undefined,
  number: number,
  ports?: ReadonlySet<number>,
): FlowEnds | undefined {
  const parts = attributesOf(tuple ?? NOTHING);
  const protocol = attributesOf(parts.get(CTA_TUPLE_PROTO) ?? NOTHING);
  if (protocol.get(CTA_PROTO_NUM)?.[0] !== number) return undefined;
  const sourcePort = portIn(protocol.get(CTA_PROTO_SRC_PORT));
  const destinationPort = portIn(protocol.get(CTA_PROTO_DST_PORT));
  if (sourcePort === undefined || destinationPort === undefined) return undefined;
  if (ports?.has(destinationPort) === false) return undefined;
  const ip = attributesOf(parts.get(CTA_TUPLE_IP) ?? NOTHING);
  const source = ipIn(ip.get(CTA_IP_V4_SRC) ?? ip.get(CTA_IP_V6_SRC));
  const destination = ipIn(ip.get(CTA_IP_V4_DST) ?? ip.get(CTA_IP_V6_DST));
  if (source === undefined || destination === undefined) return undefined;
  return { source, sourcePort, destination, destinationPort };
}

function portIn(value: Uint8Array | undefined): number | undefined {
  const [high, low] = value ?? [];
  return high === undefined || low === undefined ? undefined : high * 256 + low;
}
