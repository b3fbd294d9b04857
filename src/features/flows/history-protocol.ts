// Defines the queries with which nodes read each other's flow records.
import { z } from 'zod';
import { type FlowTerms, parseFlowTerms } from '../../core/flow-terms.ts';
import {
  FLOW_ENDS,
  FLOWS_LIMIT_MAX,
  PARTY_KINDS,
  type RecordedFlow,
} from '../../core/recorded-flow.ts';

export const QUERY_PREFIX = '/flows';
/** Maximum number of records per ring in one batch for a follower. */
export const BATCH_FLOWS_MAX = 500;

/** Position of a follower in the records of one node. */
export interface Cursor {
  /** Number of the agent's run. A restart empties the rings. */
  readonly run: number;
  /** Position of the next record in each ring. */
  readonly positions: readonly number[];
  /** Number of events that the packet threads had discarded. */
  readonly lost: number;
}

/** Answer to `POST /flows/newest`. */
export interface NewestFlows {
  readonly flows: readonly RecordedFlow[];
  readonly hasMore: boolean;
  readonly cursor: Cursor;
}

/** Answer to `POST /flows/after`. */
export interface FlowBatch {
  readonly flows: readonly RecordedFlow[];
  /** Number of records after the request's cursor that no longer exist. */
  readonly lost: number;
  readonly cursor: Cursor;
}

/** Orders records by time. */
export function byTime(a: RecordedFlow, b: RecordedFlow): number {
  return a.time < b.time ? -1 : Number(a.time > b.time);
}

/** Maximum length of the terms of a query. */
const TERMS_CHARS_MAX = 8_192;
/** Maximum length of a name in a record. */
const NAME_CHARS_MAX = 512;

const count = z.number().nonnegative();
const name = z.string().max(NAME_CHARS_MAX);
const port = z.int().min(0).max(65_535);
const cursor = z.object({ run: count, positions: z.array(z.int().min(0)).max(8), lost: count });
const maybe = name.optional();
const party = z.object({
  kind: z.enum(PARTY_KINDS).catch('unknown'),
  name,
  ...{ service: maybe, serviceId: maybe, task: maybe, taskId: maybe, node: maybe, nodeId: maybe },
  address: name,
  port: port.optional(),
});
const flow = z.object({
  id: name,
  time: z.iso.datetime({ precision: 3 }),
  ...{ node: name, nodeId: name, network: name, protocol: name },
  source: party,
  destination: party,
  via: z.object({ address: maybe, port: port.exactOptional() }).optional(),
  verdict: z.enum(['accepted', 'refused']),
  reason: name,
  rule: maybe,
  trialRule: maybe,
  // A newer agent may know further ends.
  end: z.enum(FLOW_ENDS).optional().catch(undefined),
  sentBytes: count,
  receivedBytes: count,
  connectMs: count.optional(),
  durationMs: count,
  fastPath: z.boolean().optional(),
});
const flows = z.array(flow).max(FLOWS_LIMIT_MAX);

export const termsSchema: z.ZodType<FlowTerms, string> = z
  .string()
  .max(TERMS_CHARS_MAX, `expected at most ${TERMS_CHARS_MAX} characters`)
  .transform((text, context) => {
    try {
      return parseFlowTerms(text);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      context.addIssue(error.message);
      return z.NEVER;
    }
  });

export const newestRequestSchema: z.ZodType<{
  terms: FlowTerms;
  limit: number;
  isFollower: boolean;
}> = z.object({
  terms: termsSchema,
  limit: z.int().min(0).max(FLOWS_LIMIT_MAX),
  isFollower: z.boolean(),
});
export const afterRequestSchema: z.ZodType<{ terms: FlowTerms; cursor?: Cursor | undefined }> =
  z.object({ terms: termsSchema, cursor: cursor.optional() });
export const newestSchema: z.ZodType<NewestFlows> = z.object({
  flows,
  hasMore: z.boolean(),
  cursor,
});
export const batchSchema: z.ZodType<FlowBatch> = z.object({ flows, lost: count, cursor });
