import * as z from 'zod';
import {
  component,
  flag,
  type Infer,
  integer,
  lazy,
  lazyObject,
  text,
} from '../../core/schemas.ts';
import type { ApiRoutes, Output, Routes } from '../route.ts';
import { recordedFlowSchema } from './flow-record.ts';
import { parseFlowTerms } from './flow-terms.ts';
import { integerParameter } from './query-parameters.ts';
import { FLOWS_LIMIT_MAX } from './recorded-flow.ts';

/** Maximum length of the terms of a query. */
const TERMS_CHARS_MAX = 8_192;

const terms = text
  .max(TERMS_CHARS_MAX, `expected at most ${TERMS_CHARS_MAX} characters`)
  .transform((given, context) => {
    try {
      return parseFlowTerms(given);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      context.addIssue(error.message);
      return z.NEVER;
    }
  });

export type FlowNotice = FlowQueryResult['notices'][number];
export type FlowQueryResult = Infer<typeof resultSchema>;
const resultSchema = component('FlowRecords', () => ({
  flows: z.array(recordedFlowSchema),
  hasMore: flag.describe('True if older records match too.'),
  notices: z
    .array(
      z.object({
        /**
         * - `missing`: the node does not answer
         * - `back`: the node answers again
         * - `lost`: the node discarded `count` records before the query could read them
         */
        notice: z.enum(['missing', 'back', 'lost']),
        node: text,
        count: integer.optional(),
        message: text,
      }),
    )
    .describe('Missing nodes and lost records.'),
}));

export const FLOW_ROUTES = {
  FlowRecords: {
    request: 'GET /weft/flows/records',
    summary: 'Query or follow the flow records of all nodes',
    query: lazyObject(() => ({
      terms: terms
        .default({})
        .describe('Filter such as `from:web to:db refused`, from the options of `weft flows`.'),
      limit: integerParameter(0, FLOWS_LIMIT_MAX)
        .default(100)
        .describe('Maximum number of past records.'),
      follow: z.stringbool({ error: 'expected true or false' }).default(false).meta({
        type: 'boolean',
        description: 'Continue with new records, as further JSON lines of the same form.',
      }),
    })),
    output: resultSchema,
    stream: 'application/x-ndjson',
    returns: 'The newest matching records, oldest first.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;

const count = z.number().nonnegative();
const flows = lazy(() =>
  z.array(recordedFlowSchema.unwrap().omit({ ejection: true })).max(FLOWS_LIMIT_MAX),
);

/** Position of a follower in the records of one node. */
export type Cursor = Infer<typeof cursor>;
const cursor = lazyObject(() => ({
  /** Number of the agent's run. A restart empties the rings. */
  run: count,
  /** Position of the next record in each ring. */
  positions: z.array(integer.min(0)).max(8),
  /** Number of events that the packet threads had discarded. */
  lost: count,
}));

export type NewestFlows = Output<typeof FLOW_QUERIES.newest>;
export type FlowBatch = Output<typeof FLOW_QUERIES.after>;

export const FLOW_QUERIES = {
  newest: {
    request: 'POST /flows/newest',
    body: lazyObject(() => ({
      terms,
      limit: integer.min(0).max(FLOWS_LIMIT_MAX),
      isFollower: flag,
    })),
    output: lazyObject(() => ({ flows, hasMore: flag, cursor })),
  },
  /** Waits for records after a cursor. `lost` counts those that no longer exist. */
  after: {
    request: 'POST /flows/after',
    body: lazyObject(() => ({ terms, cursor: cursor.optional() })),
    output: lazyObject(() => ({ flows, lost: count, cursor })),
  },
} as const satisfies Routes;
