// Records the tables of a release in `test/fixtures/tables/RELEASE.json.br`, for
// earlier-tables.test.ts:
//
//     node test/releases/record-tables.ts RELEASE CHECKOUT_OF_THE_RELEASE

import { existsSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { brotliCompressSync } from 'node:zlib';
import { commitOf } from '../../scripts/release-commits.ts';
import { GATEWAY_MAC, parseIpv4 } from '../../src/core/net/address.ts';
import { PROTO_ICMP, PROTO_UDP, TCP_ACK, TCP_FIN, TCP_SYN } from '../../src/core/net/packet.ts';
import { ethernetFrame, type FrameSpec } from '../dataplane/frames.ts';
import {
  BLUE,
  FAMILIES,
  type Family,
  frameIn,
  NOW_MS,
  namesOf,
  toIpv6,
  VIPS,
  type World,
} from '../dataplane/world.ts';

type Sender = Parameters<World['sendBytes']>[0];
type Extra = Omit<FrameSpec, 'from' | 'to'>;

/** Next packet of a recorded flow, and the decision of the release. */
export interface RecordedPacket {
  readonly flow: string;
  readonly sender: Sender;
  readonly spec: FrameSpec;
  readonly decision: string;
}

export interface RecordedTables {
  /** Contents in base64, by file name. */
  readonly files: Readonly<Record<string, string>>;
  readonly packets: readonly RecordedPacket[];
}

const [ALICE, BOB, REMOTE, HOST] = ['240.0.1.11', '240.0.1.12', '240.0.1.13', '240.255.0.2'];
const OUTSIDE = '192.0.2.7';
/** Packets that begin each kind of flow. Client and server take turns. */
const ACK = { tcpFlags: TCP_ACK };
const SYN = [{ tcpFlags: TCP_SYN }];
const TCP = [...SYN, { tcpFlags: TCP_SYN | TCP_ACK }, ACK];
const FIN = { tcpFlags: TCP_FIN | TCP_ACK };
const UDP = Array<Extra>(3).fill({ protocol: PROTO_UDP });
const PING = [8, 0].map((icmpType) => ({ protocol: PROTO_ICMP, icmpType }));

// Columns: name, the client's sender and address, the target, the server's sender, the packets.
const FLOWS: readonly (readonly [string, Sender, string, string, Sender, readonly Extra[]])[] = [
  ['NAT', 'alice', `${ALICE}:40001`, VIPS.bob, 'bob', TCP],
  ['changed port', 'alice', `${ALICE}:40001`, VIPS.stranger, 'bob', TCP],
  ['remote', 'alice', `${ALICE}:40002`, VIPS.remote, BLUE, TCP],
  ['hairpin', 'bob', `${BOB}:40003`, VIPS.bob, 'bob', TCP],
  ['published', 'host', `${OUTSIDE}:40004`, VIPS.publishedRemote, BLUE, TCP],
  ['return', BLUE, `${OUTSIDE}:40005`, BOB, 'bob', TCP],
  ['direct', 'alice', `${ALICE}:40006`, BOB, 'bob', TCP],
  ['host', 'host', `${HOST}:40007`, BOB, 'bob', TCP],
  ['UDP', 'alice', `${ALICE}:40008`, VIPS.bob, 'bob', UDP],
  ['UDP return', BLUE, `${OUTSIDE}:40009`, BOB, 'bob', UDP],
  ['ping', 'host', `${HOST}:40010`, BOB, 'bob', PING],
  ['ping return', BLUE, `${OUTSIDE}:40011`, BOB, 'bob', PING],
  ['SYN', 'alice', `${ALICE}:40012`, VIPS.bob, 'bob', SYN],
  ['half-closed', 'alice', `${ALICE}:40013`, VIPS.bob, 'bob', [...TCP, FIN]],
  ['closing', 'alice', `${ALICE}:40014`, VIPS.bob, 'bob', [...TCP, FIN, FIN]],
];

/** Lets the host reach the blue network, and gives bob a second VIP. */
export function prepareWorld(world: World): void {
  world.makeBlue({ hostReach: true });
  const services = [...world.mesh.services()].filter(({ scope }) => scope === BLUE);
  for (const ip of [parseIpv4, (text: string) => toIpv6(parseIpv4(text))]) {
    const bob = services.find(({ vip }) => vip === ip(VIPS.bob))!;
    world.mesh.setService({ ...bob, vip: ip(VIPS.stranger) });
  }
}

function specOf(family: Family, sender: Sender, spec: FrameSpec): FrameSpec {
  const isRouted = sender === BLUE && [spec.from, spec.to].some((end) => end.startsWith(OUTSIDE));
  const isToTask =
    sender !== 'host' && [ALICE, BOB, REMOTE].some((task) => spec.to.startsWith(task));
  return frameIn(family, {
    ...spec,
    ...(sender === 'host' && { fromMac: namesOf('host').mac }),
    ...(isRouted && { fromMac: GATEWAY_MAC }),
    ...(!isToTask && { toMac: GATEWAY_MAC }),
  });
}

/** Begins all flows of a family. Returns their next packets, of which the server's come first. */
function beginFlows(world: World, family: Family): Omit<RecordedPacket, 'decision'>[] {
  return FLOWS.flatMap(([name, client, from, target, server, packets]) => {
    const isPing = packets === PING;
    const request = { from, to: `${target}:${isPing ? from.split(':')[1] : 80}` };
    let reply = request;
    const packetOf = (index: number, extra: Extra) => {
      const [sender, ends] = index % 2 === 0 ? [client, request] : [server, reply];
      return {
        flow: `${name}, IPv${family}`,
        sender,
        spec: specOf(family, sender, { ...ends, ...extra }),
      };
    };
    for (const [index, extra] of packets.entries()) {
      const { sender, spec } = packetOf(index, extra);
      const decision = world.sendBytes(sender, ethernetFrame(spec));
      if (!/^(port|vtep) /.test(decision)) throw new Error(`${name}: ${decision}`);
      const [source, destination] = decision.split(' ').at(-1)!.split('>');
      const port = isPing ? `:${from.split(':')[1]}` : '';
      if (index === 0) reply = { from: `${destination}${port}`, to: `${source}${port}` };
    }
    const next =
      packets === SYN
        ? [ACK, TCP[1]!]
        : packets.length > 2 && packets !== UDP
          ? [ACK, ACK]
          : packets;
    return [1, 0].map((index) => packetOf(index, next[index]!));
  });
}

async function record(checkout: string): Promise<RecordedTables> {
  const pathOf = (name: string): string => resolve(checkout, `test/dataplane/${name}.ts`);
  const world: World = new (await import(pathOf('world'))).World();
  prepareWorld(world);
  const tracking = existsSync(pathOf('test-tracking'))
    ? new (await import(pathOf('test-tracking'))).TestTracking(world)
    : undefined;
  tracking?.thread.serve(NOW_MS);
  const next = FAMILIES.flatMap((family) => beginFlows(world, family));
  const text = (memory: Uint8Array): string => Buffer.from(memory).toString('base64');
  // The first release had only flows, and the second kept its connections beside them.
  const hasOneTable = tracking !== undefined && tracking.memory === undefined;
  const files = {
    [hasOneTable ? 'flows.4096' : 'flows']: text(world.flows),
    ...(tracking?.memory && { 'flows.connections': text(tracking.memory) }),
  };
  const packets = next.map((packet) => {
    return { ...packet, decision: world.sendBytes(packet.sender, ethernetFrame(packet.spec)) };
  });
  return { files, packets };
}

if (import.meta.main) {
  const [release, checkout] = process.argv.slice(2);
  if (release === undefined || checkout === undefined) {
    throw new Error('Cannot record tables: expected the name of a release, and its checkout');
  }
  commitOf(release); // Refuses an unknown name.
  const path = new URL(`../fixtures/tables/${release}.json.br`, import.meta.url);
  writeFileSync(path, brotliCompressSync(JSON.stringify(await record(checkout))));
}
