import * as z from 'zod';
import { component, type Infer, integer, lazy, optional, text } from '../../core/schemas.ts';
import { cStringSchema, variableSchema } from '../common-spec.ts';
import { closedObject } from '../http/closed-object.ts';
import type { ApiRoutes } from '../route.ts';

export type RunRequest = Infer<typeof requestSchema>;
const requestSchema = lazy(() =>
  closedObject({
    Command: z
      .array(cStringSchema, 'expected a list of strings')
      .refine(([first]) => Boolean(first), 'expected a command and its arguments')
      .describe("Replaces the service's command. A container keeps its entry point."),
    Entrypoint: optional(cStringSchema, 'Replaces the entry point. An empty text selects none.'),
    Env: optional(
      z.array(variableSchema),
      "Variables as `NAME=value`, which override the service's. `NAME` unsets one.",
    ),
    Task: optional(cStringSchema, 'ID of a task of the service, whose slot or node the run takes.'),
  }).meta({ id: 'RunRequest' }),
);

export type RunMessage = Infer<typeof messageSchema>;
const messageSchema = component('RunMessage', () => ({
  TaskID: optional(text, 'ID of the task, in the first message.'),
  Stdout: optional(text, 'Next part of the standard output.'),
  Stderr: optional(text, 'Next part of the standard error.'),
  Error: optional(text, 'Reason for a failure that no exit code explains, in the last message.'),
  ExitCode: optional(integer, 'Exit code of the command, in the last message.'),
}));

export const RUN_ROUTES = {
  ServiceRun: {
    request: 'POST /weft/services/:id/run',
    summary: 'Run a command in a new task of a service, which gets no traffic',
    description: 'The task is stopped and removed when the connection ends.',
    id: 'ID or name of the service.',
    body: requestSchema,
    output: messageSchema,
    stream: 'application/x-ndjson',
    returns: 'One message per line until the task ends, and an empty one every 10 s.',
    errors: ['NotFound', 'NotAManager'],
  },
  RunStop: {
    request: 'POST /weft/runs/:id/stop',
    summary: 'Stop the task of a run, whose response continues until the task has ended',
    id: 'ID of the task.',
    returns: 'The task is stopping.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;
