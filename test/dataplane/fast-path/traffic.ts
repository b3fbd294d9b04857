import { formatIpv4, GATEWAY_MAC, parseIpv4 } from '../../../src/core/net/address.ts';
import { AddressWords } from '../../../src/core/net/address-words.ts';
import { PROTO_ICMP, PROTO_TCP, PROTO_UDP } from '../../../src/core/net/packet.ts';
import { endpointText } from '../../routing-mesh/packets.ts';
import { readMac } from '../../support/samples/macs.ts';
import { ethernetFrame, type FrameSpec, parsedAt } from '../frames.ts';
import { BLUE, type Family, frameIn, GATEWAY, namesOf, VIPS } from '../world.ts';
import {
  type Delivery,
  OTHER_VIP,
  PROXY_VIPS,
  type Side,
  type TestThread,
  VTEPS,
} from './thread.ts';

const ALICE = formatIpv4(namesOf('alice').address);
const BOB = formatIpv4(namesOf('bob').address);
const REMOTE = formatIpv4(namesOf('remote').address);
const HOST = formatIpv4(namesOf('host').address);
const CLIENT = '192.0.2.7';
/** MAC that no endpoint has at first. */
export const STALE_MAC = 0x0a42_8000_0001;

/** One direction of a flow. */
export interface Direction {
  readonly sender: Side;
  readonly spec: FrameSpec;
}

interface Route {
  readonly sender: 'alice' | 'bob' | 'host' | 'peer' | 'third';
  readonly from: string;
  readonly to: string;
  readonly fromMac?: number;
  readonly toMac?: number;
  /** True if the destination is a VIP, whose pings the switch answers. */
  readonly isBalanced?: true;
}

const toVip = { toMac: GATEWAY_MAC, isBalanced: true } as const;
const fromHost = { sender: 'host', fromMac: namesOf('host').mac, toMac: GATEWAY_MAC } as const;
const fromProxy = {
  sender: 'alice',
  from: formatIpv4(namesOf('carol').address),
  ...toVip,
} as const;
const routed = { from: CLIENT, to: BOB, fromMac: GATEWAY_MAC } as const;

/** Paths of a client's packets, by name. */
const ROUTES: Readonly<Record<string, Route>> = {
  'task to local task': { sender: 'alice', from: ALICE, to: BOB },
  'task to stale MAC': { sender: 'alice', from: ALICE, to: BOB, toMac: STALE_MAC },
  'task to remote task': { sender: 'alice', from: ALICE, to: REMOTE },
  'remote task to task': { sender: 'peer', from: REMOTE, to: BOB },
  'VIP of local task': { sender: 'alice', from: ALICE, to: VIPS.bob, ...toVip },
  'second VIP of local task': { sender: 'alice', from: ALICE, to: OTHER_VIP, ...toVip },
  'VIP of remote task': { sender: 'alice', from: ALICE, to: VIPS.remote, ...toVip },
  hairpin: { sender: 'bob', from: BOB, to: VIPS.bob, ...toVip },
  'published local task': { ...fromHost, from: CLIENT, to: VIPS.publishedBob, ...toVip },
  'published remote task': { ...fromHost, from: CLIENT, to: VIPS.publishedRemote, ...toVip },
  'client through peer': { sender: 'peer', ...routed },
  'client through third node': { sender: 'third', ...routed },
  'host to local task': { ...fromHost, from: HOST, to: BOB },
  'host to remote task': { ...fromHost, from: HOST, to: REMOTE },
  'host to VIP': { ...fromHost, from: HOST, to: VIPS.remote, ...toVip },
};

/** Paths of the HTTP proxy. Alice is the proxy, on the red network or with her backends. */
const PROXY_ROUTES: Readonly<Record<string, Route>> = {
  'proxy across networks to local task': { ...fromProxy, to: PROXY_VIPS.bob },
  'proxy across networks to remote task': { ...fromProxy, to: PROXY_VIPS.remote },
  'proxy to local task': { sender: 'alice', from: ALICE, to: VIPS.bob, ...toVip },
  'proxy to remote task': { sender: 'alice', from: ALICE, to: VIPS.remote, ...toVip },
};

const PROTOCOLS = { tcp: PROTO_TCP, udp: PROTO_UDP, ping: PROTO_ICMP } as const;

/** Kind of flow. */
export interface FlowKind {
  /** Key of {@link ROUTES}. */
  readonly route: string;
  readonly protocol: 'tcp' | 'udp' | 'ping';
  readonly family: Family;
  readonly underlay: Family;
}

/** Returns every kind of flow that can get entries. */
export function allKinds(underlay: Family): FlowKind[] {
  return Object.entries(ROUTES).flatMap(([route, { isBalanced }]) =>
    (['tcp', 'udp', 'ping'] as const)
      .filter((protocol) => protocol !== 'ping' || !isBalanced)
      .flatMap((protocol) =>
        ([4, 6] as const).map((family) => ({ route, protocol, family, underlay })),
      ),
  );
}

export function proxyKinds(underlay: Family): FlowKind[] {
  return Object.keys(PROXY_ROUTES).map((route) => ({
    route,
    protocol: 'tcp',
    family: 4,
    underlay,
  }));
}

export function kindText({ route, protocol, family, underlay }: FlowKind): string {
  return `${route}, ${protocol}, IPv${family} over IPv${underlay}`;
}

/** Returns the client's direction of a flow. A ping uses `sourcePort` as its identifier. */
export function request(kind: FlowKind, sourcePort = 40_000, port = 80): Direction {
  const route = ROUTES[kind.route] ?? PROXY_ROUTES[kind.route];
  if (route === undefined) throw new Error(`There is no route ${kind.route}`);
  const { sender, from, to, isBalanced: _, ...macs } = route;
  const protocol = PROTOCOLS[kind.protocol];
  const spec = { ...macs, from: `${from}:${sourcePort}`, to: `${to}:${port}`, protocol };
  const isVtep = sender === 'peer' || sender === 'third';
  return {
    sender: isVtep ? { vtep: VTEPS[kind.underlay][sender], vni: BLUE } : sender,
    spec: frameIn(kind.family, spec),
  };
}

/** Returns the direction in which the receiver of a request replies. */
export function replyTo({ to, frame }: Delivery): Direction {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const packet = parsedAt(view, 0, frame.length);
  const end = (at: number, port: number): string => {
    const words = new AddressWords();
    words.read(view, at, packet.family);
    return endpointText(words.toIp(), port);
  };
  const source = new AddressWords();
  source.read(view, packet.sourceStart, packet.family);
  // A task resolves the gateway's address, which is the source of a hairpin.
  const sender = source.w3 >>> 0 === parseIpv4(GATEWAY) ? GATEWAY_MAC : readMac(view, 6);
  // It also resolves the address of a proxy on its own network, whose packets arrive as routed.
  const isNeighbor = typeof to === 'string' && source.w3 >>> 0 === parseIpv4(ALICE);
  const toMac = isNeighbor && sender === GATEWAY_MAC ? namesOf('alice').mac : sender;
  // A peer routes the reply to a routed packet.
  const isRouted = typeof to !== 'string' && toMac === GATEWAY_MAC;
  const spec = {
    from: end(packet.destinationStart, packet.destinationPort),
    to: end(packet.sourceStart, packet.sourcePort),
    fromMac: isRouted ? GATEWAY_MAC : readMac(view, 0),
    toMac,
    protocol: packet.protocol,
    icmpType: packet.family === 4 ? 0 : 129,
  };
  return { sender: to, spec };
}

export function frameOf({ spec }: Direction, changes: Partial<FrameSpec> = {}): Uint8Array {
  return ethernetFrame({ ...spec, ...changes });
}

/** Sends enough packets for an entry, and returns the last packet's delivery. */
export function warmUp(thread: TestThread, direction: Direction): Delivery | undefined {
  const frame = frameOf(direction);
  for (let packet = 1; packet < 8; packet++) thread.send(direction.sender, frame);
  thread.nowMs += 20;
  return thread.send(direction.sender, frame);
}

/** Exchanges one packet, so that the mesh knows that the receiver has the connection. */
export function confirm(thread: TestThread, forward: Direction): void {
  const delivery = thread.send(forward.sender, frameOf(forward));
  const reply = delivery && replyTo(delivery);
  if (reply !== undefined) thread.send(reply.sender, frameOf(reply));
}

/** Returns the TCP option that announces an MSS. */
export function mssOption(bytes: number): Uint8Array {
  return Uint8Array.of(2, 4, bytes >> 8, bytes & 0xff);
}

/** Sends traffic in both directions of a flow, and returns the two directions. */
export function establish(
  thread: TestThread,
  kind: FlowKind,
  sourcePort?: number,
  port?: number,
): readonly [Direction, Direction] {
  if (kind.route === 'second VIP of local task') {
    // A flow through the first VIP takes the source port, so the mesh must change the port.
    const first = request({ ...kind, route: 'VIP of local task' }, sourcePort, port);
    thread.send(first.sender, frameOf(first));
  }
  const forward = request(kind, sourcePort, port);
  confirm(thread, forward);
  const delivery = warmUp(thread, forward);
  if (delivery === undefined) throw new Error(`The switch does not forward: ${kindText(kind)}`);
  const reply = replyTo(delivery);
  warmUp(thread, reply);
  return [forward, reply];
}
