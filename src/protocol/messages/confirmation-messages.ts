import * as z from 'zod';
import {
  flag,
  type Infer,
  integer,
  lazy,
  lazyObject,
  optional,
  text,
  texts,
} from '../../core/schemas.ts';
import { closedObject } from '../http/closed-object.ts';
import type { ApiRoutes, Output } from '../route.ts';

/** Maximum and default duration of one wait. Clients give up a silent request after a minute. */
export const WAIT_MS_MAX = 30_000;

const nodeFields = () => ({
  ID: text,
  Hostname: text,
  State: z.enum(['awaited', 'down', 'too-old']).describe('Commands wait only for an awaited node.'),
  Reason: text,
  Objects: texts.describe(
    'IDs of the services and networks with unconfirmed rules, and of the cluster for its encryption.',
  ),
});

export type UnconfirmedNode = Infer<typeof unconfirmedSchema>;
const unconfirmedSchema = lazyObject(() => ({
  ...nodeFields(),
  State: z
    .enum(['awaited', 'failed', 'down', 'too-old'])
    .describe('Only an awaited node prolongs the wait. A failed one has tried, and tries again.'),
  OpenPorts: texts.describe('IDs of the services whose removed ports the node may still serve.'),
  DownMs: optional(integer, 'Time for which the node has been down.'),
}));

export type EndingTask = Infer<typeof endingSchema>;
const endingSchema = lazyObject(() => ({
  ID: text,
  Name: text,
  ServiceID: text,
  NodeID: text,
  StopMs: integer.describe("Time that the service's settings allow for the drain and the stop."),
  WaitsFor: optional(text, "Hostname and fault of the task's node, if that cannot stop the task."),
}));

export type ChangeQuery = Infer<typeof CONFIRMATION_ROUTES.ChangeWait.body>;
export type ChangeProgress = Output<typeof CONFIRMATION_ROUTES.ChangeWait>;

export const CONFIRMATION_ROUTES = {
  ChangeWait: {
    request: 'POST /weft/changes/wait',
    summary: 'Wait until the changes up to a revision are in force',
    body: lazy(() =>
      closedObject({
        Revision: optional(
          z.int('expected a positive integer').min(1),
          "An object's `Version.Index`, or an earlier response's. Default and maximum: the newest.",
        ),
        Objects: optional(
          z.array(z.string('expected a full ID').regex(/^[0-9a-z]{25}$/), 'expected a list of IDs'),
          'Full IDs of the services and nodes whose ending tasks count. Default: all.',
        ),
        TimeoutMs: optional(
          z.int(`expected an integer from 0 to ${WAIT_MS_MAX}`).min(0).max(WAIT_MS_MAX),
          `Default: ${WAIT_MS_MAX}.`,
        ),
      }),
    ),
    output: lazyObject(() => ({
      Revision: integer,
      InForce: flag.describe('True if only nodes that are down or too old have not confirmed.'),
      Reconciled: flag.describe('True if the leader has acted on the revision.'),
      Nodes: z.array(unconfirmedSchema).describe('Nodes that have not confirmed the revision.'),
      Tasks: z.array(endingSchema).describe('Tasks that are to end, and may still run.'),
      WithoutBans: texts.describe('Hostnames of the nodes that are too old to ban a removed node.'),
    })),
    returns: 'Nothing is left to wait for, or the time is over.',
    errors: ['NotAManager'],
  },
  RuleUnconfirmedList: {
    request: 'GET /weft/rules/unconfirmed',
    summary:
      'List the nodes that have not confirmed the current traffic rules and restricted ports',
    output: z.array(lazyObject(nodeFields)),
    returns: 'Nodes without a confirmation. All other nodes have saved and applied the rules.',
    errors: ['NotAManager'],
  },
} as const satisfies ApiRoutes;
