import { Hono } from 'hono';
import { z } from 'zod';
import { outsideCluster } from '../../node/common/local-api-error.ts';
import { readQuery } from '../../node/common/read-query.ts';
import type { ClusterRecording } from './cluster-recording.ts';
import { SINCE_MS_MAX } from './recording.ts';

export type RecordingService = Pick<ClusterRecording, 'capture' | 'failedTasks' | 'captureFailed'>;

const PCAPNG = { 'content-type': 'application/x-pcapng' };
/** Maximum length of a name in a request. */
const NAME_CHARS_MAX = 256;

/** Returns the schema of a time span in a query parameter. */
export function milliseconds(min: number): z.ZodType<number, string> {
  const error = `expected a whole number from ${min} to ${SINCE_MS_MAX}`;
  return z
    .string({ error })
    .refine((text) => /^\d+$/.test(text) && Number(text) >= min && Number(text) <= SINCE_MS_MAX, {
      error,
    })
    .transform(Number);
}

const error = 'expected a name or an id';
const name: z.ZodString = z.string({ error }).min(1, error).max(NAME_CHARS_MAX, error);

/** Query parameters that select recorded packets. */
export const packetQuery: Record<'network' | 'service' | 'task', z.ZodOptional<z.ZodString>> & {
  readonly sinceMs: z.ZodType<number, string>;
} = {
  sinceMs: milliseconds(1),
  network: name.optional(),
  service: name.optional(),
  task: name.optional(),
};
const packetsSchema = z.object({ ...packetQuery, node: name.optional() });
const failedSchema = z.object({ task: name });

/**
 * Creates the agent's routes for the recorders of the cluster:
 *
 * - `GET /recorder/packets?sinceMs=…` streams the recorded packets of all nodes as pcapng
 * - `GET /recorder/failed` lists the failed tasks whose packets are kept
 * - `GET /recorder/failed/packets?task=…` streams the packets of such a task as pcapng
 */
export function recorderApi(recording: () => RecordingService | undefined): Hono {
  const inCluster = (): RecordingService => {
    const found = recording();
    if (found !== undefined) return found;
    throw outsideCluster();
  };
  const app = new Hono();
  app.get('/recorder/packets', async (context) => {
    const request = readQuery(context.req.query(), packetsSchema);
    return context.body(await inCluster().capture(request), 200, PCAPNG);
  });
  app.get('/recorder/failed', async (context) => context.json(await inCluster().failedTasks()));
  app.get('/recorder/failed/packets', async (context) => {
    const { task } = readQuery(context.req.query(), failedSchema);
    return context.body(await inCluster().captureFailed(task), 200, PCAPNG);
  });
  return app;
}
