import * as z from 'zod';
import { escapeControls } from '../../core/control-characters.ts';
import { isIpAddress } from '../../core/net/ip.ts';
import {
  flag,
  type Infer,
  integer,
  lazy,
  lazyObject,
  optional,
  port,
  text,
} from '../../core/schemas.ts';
import type { ApiRoutes, Routes } from '../route.ts';
import { REPLY_TIMEOUT_MS_DEFAULT, REPLY_TIMEOUT_MS_MAX, TRACE_PROTOCOLS } from './trace-types.ts';

/** Maximum number of steps that one node reports. A trace normally has at most six. */
export const STEPS_MAX = 32;

const name = text.min(1).max(512);
const shown = text.max(512).transform(escapeControls);
const protocol = z.enum(TRACE_PROTOCOLS);
const timeoutMs = integer.min(1).max(REPLY_TIMEOUT_MS_MAX);

export type TraceRequest = Infer<typeof requestSchema>;
const requestSchema = lazy(() =>
  z
    .strictObject({
      source: name.describe('Task, container, service or address.'),
      destination: name.describe('Service, task, container or address.'),
      protocol,
      port: optional(port, 'Destination port. Required for TCP and UDP.'),
      network: optional(name, 'The default is the first network that both sides share.'),
      ipv6: flag.optional(),
      timeoutMs: timeoutMs.optional().meta({ default: REPLY_TIMEOUT_MS_DEFAULT }),
    })
    .refine((request) => (request.protocol === 'ping') === (request.port === undefined), {
      path: ['port'],
      error: 'expected a port for TCP and UDP, and none for a ping',
    }),
);

const ownStepSchema = lazyObject(() => ({
  elapsedUs: integer.describe('Microseconds since the first step of this node.'),
  action: z.enum(['received', 'sent', 'dropped']),
  side: z.enum(['task', 'node']).describe('Kind of the sender or receiver that `name` names.'),
  name: shown,
  packet: shown.describe('Kind of the packet, such as `SYN`.'),
  from: shown,
  to: shown,
  reason: optional(shown, 'Drop reason, as in `weft_drops_total`.'),
  rule: optional(shown, 'Traffic rule that refused the packet.'),
}));

/** Action of one node on the traced packet or on its reply. */
export type TraceStep = Trace['steps'][number];
export type Trace = Infer<typeof traceSchema>;
const traceSchema = lazyObject(() => ({
  source: text,
  destination: text,
  network: text,
  protocol,
  steps: z.array(z.object({ node: text, ...ownStepSchema.unwrap().shape })),
  /**
   * - `answered`: the reply has reached the source
   * - `closed`: the destination has no listener on the port
   * - `refused`: a traffic rule forbids the packet
   * - `dropped`: a node dropped the packet or its reply for another reason
   * - `lost`: a node sent a packet that the next node did not report
   * - `unanswered`: the packet has reached the destination, which sent no reply
   */
  outcome: z.enum(['answered', 'closed', 'refused', 'dropped', 'lost', 'unanswered']),
  summary: text.describe('Sentence that explains the outcome.'),
  missing: z
    .array(z.object({ name: text, reason: text }))
    .describe('Nodes that may be on the path, but could not report.'),
}));

export const TRACE_ROUTES = {
  Trace: {
    request: 'POST /weft/trace',
    summary: 'Send one packet from a task, and report what each node does with it',
    body: requestSchema,
    output: traceSchema,
    returns: 'The steps in causal order, and their outcome.',
    errors: ['NotFound', 'Conflict', 'NotAManager'],
  },
} as const satisfies ApiRoutes;

/** Flow of a trace. The client's port identifies it, because NAT changes its addresses. */
export type WatchedFlow = Infer<typeof TRACE_QUERIES.watch.body>;
export type TracedPacket = Infer<typeof TRACE_QUERIES.send.body>;

export const TRACE_QUERIES = {
  watch: {
    request: 'POST /trace/:id/watch',
    body: lazyObject(() => {
      const vni = integer.min(1).max(0xff_ffff);
      return { vni, backendVni: vni.optional(), clientPort: port };
    }),
  },
  /** Sends the packet, and waits for the reply or its timeout. */
  send: {
    request: 'POST /trace/:id/send',
    body: lazyObject(() => ({
      networkId: name,
      taskId: name,
      address: text.refine(isIpAddress),
      protocol,
      clientPort: port,
      port: port.optional(),
      timeoutMs,
    })),
  },
  end: { request: 'POST /trace/:id/end', output: z.array(ownStepSchema).max(STEPS_MAX) },
} as const satisfies Routes;
