import { MessageWriter } from '../../src/dns/message-writer.ts';
import { FLAG, MESSAGE_BYTES_MAX, TYPE } from '../../src/dns/protocol.ts';
import { parseMessage } from './queries.ts';

/** Address of a fake upstream resolver. No test sends packets to this address. */
export const UPSTREAM = { address: '192.0.2.1', port: 53 } as const;

const writer = new MessageWriter();

/** Builds an upstream resolver's response to the given query. */
export function answerOf(
  sentQuery: Uint8Array,
  shape: { readonly flags?: number; readonly addresses?: number; readonly soa?: boolean },
): Uint8Array {
  const { flags = 0, addresses = 0, soa = false } = shape;
  const { header, questions } = parseMessage(sentQuery);
  const name = questions[0]?.name ?? '';
  writer.begin(header.id, FLAG.response | flags, MESSAGE_BYTES_MAX);
  writer.question(name, questions[0]?.type ?? TYPE.a);
  for (let host = 0; host < addresses; host += 1) {
    const content = { kind: 'bytes', bytes: Uint8Array.of(192, 0, 2, host) } as const;
    writer.record('answer', { name, type: TYPE.a, ttl: 60, content });
  }
  if (soa) {
    const numbers = [1, 2, 3, 4, 30] as const;
    const content = { kind: 'zone', primary: 'ns.com', mailbox: 'm.com', numbers } as const;
    writer.record('authority', { name: 'com', type: TYPE.soa, ttl: 60, content });
  }
  writer.edns(4_096, 0);
  return writer.finish();
}
