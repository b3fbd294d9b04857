// Sends DNS queries into the host interface, as the switch does for a task. The queries pass the
// host's input hook, and their answers pass the host's routing rules.

import { setTimeout as delay } from 'node:timers/promises';
import {
  formatIpv4,
  GATEWAY_MAC,
  type Ipv4,
  macOfIpv4,
  parseCidr,
  parseIpv4,
} from '../../../core/net/address.ts';
import { lastBitsOf } from '../../../core/net/cidr.ts';
import { formatIpPort } from '../../../core/net/ip.ts';
import type { CaptureRecords } from '../../../dataplane/capture/capture-ring.ts';
import { DNS_PORT } from '../../../dataplane/host-networks.ts';
import { MessageWriter } from '../../../dns/message-writer.ts';
import { TYPE, UDP_BYTES_DEFAULT } from '../../../dns/protocol.ts';
import { WEFT_DOMAIN } from '../../../dns/zone.ts';
import { queryServer } from '../../../node/dns/server/dns-client.ts';
import type { Node } from '../../../node/node.ts';
import { ITEMS_MAX, type Lookup } from '../../../protocol/messages/doctor-examination.ts';
import { HOST_SCOPE } from '../../../routing-mesh/verdict.ts';
import { describeFrame, traceFrame, tracePort } from '../../diagnostics/node/trace/trace-frame.ts';
import type { DoctorDeps } from './doctor-deps.ts';

/** Question that the DNS server answers on every network, without an upstream resolver. */
const QUESTION = { name: WEFT_DOMAIN, type: TYPE.soa } as const;
/** Number of queries in one series, and the interval between them. */
const ATTEMPTS = 5;
const ATTEMPT_INTERVAL_MS = 100;
const SNAPLEN = 256;

/** Lists one lookup for each network on whose IPv4 gateway this node should answer. */
export function lookupsOf({ names, assignments, publishedPorts }: Node): Lookup[] {
  const served = names?.listening().filter(({ failure }) => failure === undefined) ?? [];
  const overlapping = publishedPorts.networkConflicts.map(({ network }) => network);
  return (assignments?.networks ?? [])
    .filter(({ name }) => served.some((one) => one.network === name) && !overlapping.includes(name))
    .slice(0, ITEMS_MAX)
    .flatMap(({ name, subnet, gateway }) => {
      // The last addresses of a subnet rarely belong to a task. The host ignores its own addresses.
      const broadcast = Number(lastBitsOf(parseCidr(subnet)));
      const client = [1, 2, 3]
        .map((distance) => formatIpv4(broadcast - distance))
        .find((address) => address !== gateway && address !== assignments?.ingressAddress);
      return client === undefined ? [] : { network: name, gateway, client };
    });
}

/** Returns the unanswered lookups; none without a host interface or a free capture. */
export async function unansweredLookups(
  { node, random }: DoctorDeps,
  lookups: readonly Lookup[],
): Promise<readonly Lookup[]> {
  const { dataPlane, assignments, publishedPorts } = node;
  const portId = publishedPorts.hostInterfacePortId;
  if (portId === undefined || assignments === undefined || lookups.length === 0) return [];
  const mac = macOfIpv4(parseIpv4(assignments.ingressAddress));
  const clientPort = tracePort(random);
  const filter = { scopes: [HOST_SCOPE], clientPort, snaplen: SNAPLEN };
  const capture = await dataPlane.capture(filter).catch(() => undefined);
  if (capture === undefined) return [];
  let open = lookups;
  const sendSeries = async (): Promise<void> => {
    for (let attempt = 0; attempt < ATTEMPTS && open.length > 0; attempt += 1) {
      const frames = open.map((lookup) => queryFrame(lookup, mac, clientPort));
      await dataPlane.apply(frames.map((frame) => ({ kind: 'deliver', portId, frame })));
      await delay(ATTEMPT_INTERVAL_MS);
      await dataPlane.status(); // Each packet thread gets a turn to read the host interface.
      const senders = sendersIn(capture.ring);
      open = open.filter(({ gateway }) => !senders.has(formatIpPort(parseIpv4(gateway), DNS_PORT)));
    }
  };
  try {
    await sendSeries();
    if (open[0] !== undefined) await awaitServer(parseIpv4(open[0].gateway));
    await sendSeries();
  } finally {
    await capture.stop();
  }
  const remaining = lookupsOf(node).map(({ gateway }) => gateway);
  return open.filter(({ gateway }) => remaining.includes(gateway));
}

/** Waits for an answer over the loopback interface, so that a slow server does not look silent. */
async function awaitServer(gateway: Ipv4): Promise<void> {
  await queryServer({ address: gateway, port: DNS_PORT }, QUESTION).catch(() => {});
}

function queryFrame({ gateway, client }: Lookup, mac: number, port: number): Uint8Array {
  const writer = new MessageWriter();
  writer.begin(port, 0, UDP_BYTES_DEFAULT);
  writer.question(QUESTION.name, QUESTION.type);
  const from = { mac: GATEWAY_MAC, address: parseIpv4(client), port };
  const to = { mac, address: parseIpv4(gateway), port: DNS_PORT };
  return traceFrame('udp', from, to, { payload: writer.finish() });
}

/** Returns the source of each newly captured datagram, as `address:port`. */
function sendersIn(ring: CaptureRecords): ReadonlySet<string> {
  const senders = new Set<string>(); // The set is BOUNDED by the size of the ring.
  while (ring.next()) {
    const seen = describeFrame(ring.frame);
    if (seen?.packet === 'datagram') senders.add(seen.from);
  }
  ring.release();
  return senders;
}
