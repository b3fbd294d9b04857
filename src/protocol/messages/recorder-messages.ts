import * as z from 'zod';
import { type Infer, integer, lazyObject, text } from '../../core/schemas.ts';
import type { ApiRoutes, Output, Routes } from '../route.ts';
import { filterParameter, integerParameter, nameParameter } from './query-parameters.ts';

/** Maximum age of the packets that a request can ask for. */
export const SINCE_MS_MAX = 600_000;
/** Maximum length of a name or a comment. */
export const TEXT_CHARS_MAX = 1_024;
/** Maximum number of failed tasks whose packets a node keeps. */
export const FAILED_TASKS_MAX = 32;
/** Latest time that a `Date` and a pcapng timestamp can both hold, rounded down. */
const TIME_US_MAX = 8e15;

export const recordedText = text.max(TEXT_CHARS_MAX);
export const timeUs = z.number().min(0).max(TIME_US_MAX);
const name = nameParameter.max(256, 'expected a name or an id');

const packetQuery = () => ({
  sinceMs: integerParameter(1, SINCE_MS_MAX).describe('Age of the oldest packet.'),
  network: filterParameter('network', name),
  service: filterParameter('service', name),
  task: filterParameter('task', name),
});

/** Description of the packets that a node keeps for a failed task. */
export type FailedTask = Infer<typeof failedTaskSchema>;
export const failedTaskSchema = lazyObject(() => ({
  taskId: text.regex(/^[\w-]{1,64}$/),
  task: recordedText.describe('Short name of the task, such as `web.1`.'),
  service: recordedText,
  failedAtMs: timeUs.max(TIME_US_MAX / 1_000).meta({ type: 'integer' }),
  packets: z.uint32(),
}));

export type RecordingRequest = Infer<typeof RECORDER_ROUTES.RecordedPackets.query>;
export type FailedTaskList = Output<typeof RECORDER_ROUTES.FailedTaskList>;

export const RECORDER_ROUTES = {
  RecordedPackets: {
    request: 'GET /weft/recorder/packets',
    summary: 'Fetch the recorded packet headers of all nodes in pcapng format',
    query: lazyObject(() => ({ ...packetQuery(), node: filterParameter('node', name) })),
    stream: 'application/x-pcapng',
    returns: "Packets in order of time. The file's comments name the missing nodes and packets.",
    errors: ['NotFound', 'Conflict', 'NotAManager'],
  },
  FailedTaskList: {
    request: 'GET /weft/recorder/failed',
    summary: 'List the failed tasks whose packet headers are kept',
    output: lazyObject(() => ({
      tasks: z.array(
        failedTaskSchema.unwrap().extend({ nodeId: text, node: text, expiresAtMs: integer }),
      ),
      missing: z.array(z.object({ id: text, name: text, code: text, reason: text })),
    })),
    returns: 'Tasks of all nodes, newest failure first, and the nodes that did not answer.',
    errors: ['NotAManager'],
  },
  FailedTaskPackets: {
    request: 'GET /weft/recorder/failed/packets',
    summary: 'Fetch the kept packet headers of a failed task in pcapng format',
    query: lazyObject(() => ({
      task: name.describe('Name or ID. A name such as `web.1` selects the latest failure.'),
    })),
    stream: 'application/x-pcapng',
    returns: "Packets of the task's last minute, as its node recorded them.",
    errors: ['NotFound', 'Conflict', 'NotAManager'],
  },
} as const satisfies ApiRoutes;

/** `features/recorder/recording.ts` describes the lines of the streams. */
export const RECORDER_QUERIES = {
  clock: { request: 'GET /recorder/clock', output: lazyObject(() => ({ epochUs: timeUs })) },
  packets: {
    request: 'GET /recorder/packets',
    query: lazyObject(() => ({
      ...packetQuery(),
      waitedMs: integerParameter(0, SINCE_MS_MAX).default(0),
    })),
    stream: 'application/x-ndjson',
  },
  failed: {
    request: 'GET /recorder/failed',
    output: z.array(failedTaskSchema).max(4 * FAILED_TASKS_MAX),
  },
  failedPackets: { request: 'GET /recorder/failed/:id', stream: 'application/x-ndjson' },
} as const satisfies Routes;
