// Schemas of the facts that other nodes send to the doctor. The schemas bound the size of the facts.

import { z } from 'zod';
import { MANAGER_STATES } from '../../protocol/session-protocol.ts';
import {
  type Echo,
  type Examination,
  FIREWALL_PROGRAMS,
  ITEMS_MAX,
  PEERS_MAX,
} from './doctor-facts.ts';

/** Maximum length of a text. A longer text is cut. */
const TEXT_MAX = 400;

const text = z.string().transform((value) => value.slice(0, TEXT_MAX));
const count = z.number().int().min(0);
const mac = z.string().regex(/^[\da-f:]{17}$/);
const list = <Item extends z.ZodType>(item: Item) => z.array(item).max(ITEMS_MAX).readonly();

const ruleSchema = z.object({
  program: z.enum(FIREWALL_PROGRAMS),
  owner: z.enum(['ufw', 'firewalld']).optional(),
  family: z.string().regex(/^\w{1,10}$/),
  table: text,
  chain: text,
  baseChain: text,
  number: count.optional(),
});

const dropSchema = z.object({
  rule: ruleSchema,
  when: z.enum(['always', 'likely', 'sometimes', 'large']),
  role: z.enum(['client', 'server', 'router', 'resolver']),
  isReply: z.boolean(),
  needsTracking: z.boolean().optional(),
  port: z.string().regex(/^\d{1,5}\/(tcp|udp)$/),
  peers: z.array(text).max(PEERS_MAX).readonly(),
});

const hostSchema = z.object({
  machine: z.object({ id: text, file: text }).optional(),
  underlay: z.object({ device: text, mtuBytes: count, mac: text }).optional(),
  rivals: list(mac),
  missing: list(z.object({ what: text, why: text, fix: text })),
  drops: list(dropSchema),
  conntrack: z.object({ entries: count, limit: count }).optional(),
  fullDirectories: list(z.object({ path: text, isReadOnly: z.boolean() })),
  changes: list(z.object({ what: text, detail: text, agoMs: count })),
  failedRepairs: list(z.object({ part: text, error: text, attempts: count })),
});

const memberSchema = z.object({
  managerState: z.enum(MANAGER_STATES),
  sessionFailure: text.optional(),
  certificate: z.object({ notBeforeMs: z.number(), notAfterMs: z.number() }),
  unknownInterfaces: list(text).optional(),
  fastPathPort: count.optional(),
  fastPathFault: z.object({ reason: text, isActive: z.boolean() }).optional(),
  closedInterfaces: list(text),
  strictUplinks: list(text).optional(),
  portConflicts: list(z.object({ protocol: z.enum(['tcp', 'udp']), port: count, holder: text })),
  networkConflicts: list(
    z.object({
      network: text,
      subnet: text,
      holder: text,
      hasNames: z.boolean(),
      takenAddress: text.exactOptional(),
    }),
  ),
  names: list(z.object({ address: text, failure: text })),
  lookups: z
    .object({
      unanswered: list(z.object({ network: text, gateway: z.ipv4(), client: z.ipv4() })),
      drops: list(dropSchema),
    })
    .optional(),
  ipv6Problem: text.optional(),
});

const tcpSchema = z.object({ port: count, state: z.enum(['open', 'refused', 'silent']) });

const pathSchema = z.object({
  to: text,
  gossipTcp: tcpSchema,
  managerTcp: tcpSchema.optional(),
  isGossipUdpOpen: z.boolean().optional(),
  queryFailure: z.object({ code: text, reason: text }).optional(),
  clock: z.object({ offsetMs: z.number(), errorMs: z.number() }).optional(),
  certificateEndMs: z.number().optional(),
  data: z
    .object({
      port: count,
      state: z.enum(['open', 'blocked', 'no-replies', 'silent']),
      loss: z.object({ sent: count, lost: count }).optional(),
      limitBytes: count.optional(),
    })
    .optional(),
  fastPath: z
    .object({
      port: count,
      state: z.enum(['open', 'blocked', 'program']),
      isPartial: z.boolean().optional(),
    })
    .optional(),
  route: z.enum(['missing', 'rp-filter']).optional(),
  claimants: list(mac).optional(),
});

export const examinationSchema: z.ZodType<Examination> = z.object({
  host: hostSchema,
  member: memberSchema,
  paths: z.array(pathSchema).max(PEERS_MAX).readonly(),
});

export const echoSchema: z.ZodType<Echo> = z.object({
  epochMs: z.number(),
  knowsCaller: z.boolean(),
  arrived: count,
});
