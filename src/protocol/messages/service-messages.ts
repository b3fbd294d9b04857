import * as z from 'zod';
import {
  component,
  type Infer,
  integer,
  lazy,
  lazyObject,
  optional,
  text,
  texts,
} from '../../core/schemas.ts';
import { closedObject } from '../http/closed-object.ts';
import type { ApiRoutes } from '../route.ts';
import { DRY_RUN_CHANGES_MAX } from './dry-run-types.ts';

export type ScalingStatus = Infer<typeof scalingSchema>;
const scalingSchema = component('ScalingStatus', () => ({
  ServiceID: text,
  Name: text,
  MinReplicas: integer,
  MaxReplicas: integer,
  TargetConnections: integer,
  Connections: z.number().describe('Average of the open connections in the last seconds.'),
  ScaleDownDelay: integer.describe('Current delay of scaling down, in nanoseconds.'),
  SilentNodes: texts.describe('Host names of the nodes whose missing reports prevent it.'),
  LastChange: z.object({ At: text, From: integer, To: integer, Reason: text }).optional(),
}));

export const SCALING_ROUTES = {
  ScalingList: {
    request: 'GET /weft/scaling',
    summary: 'List the load and the last decision of each autoscaled service',
    output: z.array(scalingSchema),
    returns: 'Autoscaled services, as the leader knows them.',
    errors: ['NotAManager'],
  },
} as const satisfies ApiRoutes;

export const LOG_ROUTES = {
  LogsMerged: {
    request: 'GET /weft/logs',
    summary: 'Fetch the logs of several services and tasks, merged by time',
    description: 'Answers as `GET /services/{id}/logs` does, with both output streams.',
    query: lazyObject(() => ({
      services: text.optional().describe('Names or IDs of services, with commas.'),
      tasks: text.optional().describe('Full IDs of tasks, with commas. Unknown ones are ignored.'),
      follow: text.optional().describe('`1` to stream new lines until the tasks have ended.'),
      timestamps: text.optional().describe('`1` to start each line with its time.'),
      details: text
        .optional()
        .describe('`1` to add the attributes, and the IDs of the node, service and task.'),
      since: text.optional().describe('Time of the oldest line, in seconds since the Unix epoch.'),
      tail: text.optional().describe("Number of lines from the end of each task's log, or `all`."),
    })),
    stream: 'application/vnd.docker.multiplexed-stream',
    returns: "Lines in Docker's multiplexed format.",
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;

export const CANARY_ROUTES = {
  ServiceContinue: {
    request: 'POST /weft/services/:id/continue',
    summary: "End the canary of a service's update, and replace the old tasks",
    id: 'ID or name of the service.',
    query: lazyObject(() => ({
      // The handler checks the version, because a missing service takes precedence.
      version: optional(text, 'Version of the service that the client has read.').meta({
        type: 'integer',
        required: true,
      }),
    })),
    returns: 'The rolling update has begun.',
    errors: ['NotFound', 'Conflict', 'NotAManager'],
  },
} as const satisfies ApiRoutes;

const ACTIONS = ['create', 'update', 'remove'] as const;
const KINDS = ['network', 'secret', 'config', 'service'] as const;

export type DryRunChange = Infer<typeof changeSchema>;
const changeSchema = lazy(() =>
  closedObject({
    Action: z.enum(ACTIONS, `expected one of ${ACTIONS.join(', ')}`),
    Kind: z.enum(KINDS, `expected one of ${KINDS.join(', ')}`),
    ID: z
      .string('expected a string')
      .regex(/^\w[\w:.-]*$/, 'expected letters, digits and "_:.-"')
      .describe('For a new object, any unique text, which later specs use in place of its ID.'),
    Spec: optional(z.unknown(), 'Body of the request that creates or updates the object.'),
  }).refine(({ Action, Kind }) => Action !== 'update' || Kind !== 'network', {
    error: 'expected create or remove, because networks cannot be updated',
    path: ['Action'],
  }),
);

const dryRunSchema = lazy(() =>
  closedObject({
    Changes: z
      .array(changeSchema, 'expected a list')
      .max(DRY_RUN_CHANGES_MAX, `expected ${DRY_RUN_CHANGES_MAX} changes at most`)
      .default([])
      .describe('Changes in the order of their execution. Each sees the accepted earlier ones.'),
  }).meta({ id: 'DryRunRequest' }),
);

export type DryRunRefusal = Infer<typeof refusalSchema>;
const refusalSchema = lazyObject(() => ({
  Change: integer.describe('Index of the refused change.'),
  Message: text,
  Field: optional(text, 'Path of the refused field, such as `TaskTemplate.ContainerSpec.Image`.'),
}));

export const DRY_RUN_ROUTES = {
  DryRun: {
    request: 'POST /weft/dry-run',
    summary: 'Try changes of networks, secrets, configs and services without storing them',
    body: dryRunSchema,
    isSecret: true,
    output: component('DryRunResult', () => ({
      Refusals: z.array(refusalSchema),
      Warnings: optional(z.array(text), 'Warnings about the accepted services.'),
    })),
    returns:
      'Changes that the manager would refuse. A change that refers to a refused object is skipped.',
    errors: ['NotAManager'],
  },
} as const satisfies ApiRoutes;
