// The record of a flow. Other nodes send records too, so every text has a bound.
import * as z from 'zod';
import { component, flag, type Infer, integer, optional, text } from '../../core/schemas.ts';
import { ejectionSchema } from './ejection.ts';
import { FLOW_ENDS, PARTY_KINDS } from './recorded-flow.ts';

const name = text.max(512);
const amount = z.number().nonnegative();
const port = integer.min(0).max(65_535);

/** Names of a flow's client or server, as they were when the flow began. */
export type PartyNames = Omit<FlowParty, 'address' | 'port'>;
export type FlowParty = Infer<typeof partySchema>;
const partySchema = component('FlowParty', () => ({
  kind: z.enum(PARTY_KINDS).catch('unknown'),
  name: name.describe('The service, the container, `host:NODE`, `outside` or `unknown`.'),
  service: name.optional(),
  serviceId: name.optional(),
  task: optional(name, 'Short name of the task or container. Absent if the flow got no backend.'),
  taskId: name.optional(),
  node: name.optional(),
  nodeId: name.optional(),
  address: name,
  port: optional(port, 'Absent if the protocol has no ports.'),
}));

/** Record of a flow, as `weft flows --format json` prints it. */
export type RecordedFlow = Infer<typeof recordedFlowSchema>;
export const recordedFlowSchema = component('RecordedFlow', () => {
  const count = amount.meta({ type: 'integer' });
  return {
    id: name.describe('All records of a flow have the same ID.'),
    time: z.iso
      .datetime({ precision: 3 })
      .describe('Time of the refusal, of the start of an open flow, or of the end.'),
    node: name.describe("Node that wrote the record: the client's node, or the entry node."),
    nodeId: name,
    network: name,
    protocol: name.describe('`tcp`, `udp`, `icmp` (both families) or a protocol number.'),
    source: partySchema.describe('Client, with its names at the start of the flow.'),
    destination: partySchema.describe('Server: the backend behind a VIP or a published port.'),
    via: optional(
      z.object({ address: name.optional(), port: port.exactOptional() }),
      'VIP, or only a published port.',
    ),
    verdict: z.enum(['accepted', 'refused']),
    reason: name.describe('`rule`, `no-rule`, or a refusal such as `no-backend`.'),
    rule: optional(name, 'Rule that decided.'),
    trialRule: optional(name, 'Rule on trial that would refuse the flow.'),
    // A newer agent may know further ends.
    end: optional(z.enum(FLOW_ENDS), 'Absent if refused from its start.').catch(undefined),
    sentBytes: count.describe('Bytes from the client to the server, with headers.'),
    receivedBytes: count,
    connectMs: optional(amount, "Time from the client's first packet to the server's."),
    durationMs: count,
    fastPath: optional(flag, 'True if the flow has used the fast path on the recording node.'),
    ejection: optional(ejectionSchema, 'Ejection of the destination at the time of the query.'),
  };
});
