// Fuzz target for netlink(7) messages that carry the kernel's connection tracking entries.

import { parseUdpFlow } from '../../../src/io/routing/conntrack.ts';
import { attribute, nested, parseMessages } from '../../../src/io/routing/netlink.ts';
import { type FuzzTarget, require } from '../target.ts';

const HEADER_BYTES = 16;

/** Target for the parsers of netlink messages and conntrack entries. */
export const netlinkMessages: FuzzTarget = {
  name: 'netlink-messages',
  bytesMax: 1_024,
  seeds: () => {
    const entry4 = flowMessage([192, 0, 2, 1], [192, 0, 2, 2]);
    const entry6 = flowMessage(ipv6(1), ipv6(2));
    return [entry4, entry6, new Uint8Array(Buffer.concat([entry4, entry6]))];
  },
  run(input) {
    const messages = parseMessages(input);
    require(messages.length * HEADER_BYTES <=
      input.length, 'the message count is bounded by the input size');
    const flows = messages.flatMap(({ body }) => parseUdpFlow(body) ?? []);
    for (const { original, reply } of flows) {
      for (const port of [original.destinationPort, reply.sourcePort]) {
        require(port >= 0 && port <= 65_535, `${port} is not a port`);
      }
    }
    return {
      kind: `${Math.min(messages.length, 3)} ${Math.min(flows.length, 3)}`,
      detail: JSON.stringify(flows),
    };
  },
};

function ipv6(last: number): number[] {
  return [0xfd, ...new Array<number>(14).fill(0), last];
}

/** Builds a conntrack entry in the ctnetlink format (linux/netfilter/nfnetlink_conntrack.h). */
function flowMessage(
  client: readonly number[],
  server: readonly number[],
): Uint8Array<ArrayBuffer> {
  const [source, destination] = client.length === 4 ? [1, 2] : [3, 4];
  const tuple = (type: number, from: readonly number[], to: readonly number[]) =>
    nested(type, [
      nested(1, [
        attribute(source, Uint8Array.from(from)),
        attribute(destination, Uint8Array.from(to)),
      ]),
      nested(2, [
        attribute(1, new Uint8Array([17])),
        attribute(2, new Uint8Array([0x1f, 0x90])),
        attribute(3, new Uint8Array([0, 53])),
      ]),
    ]);
  const body = [new Uint8Array(4), tuple(1, client, server), tuple(2, server, client)];
  const header = new Uint8Array(HEADER_BYTES);
  const length = body.reduce((sum, part) => sum + part.length, HEADER_BYTES);
  new DataView(header.buffer).setUint32(0, length, true);
  return new Uint8Array(Buffer.concat([header, ...body]));
}
