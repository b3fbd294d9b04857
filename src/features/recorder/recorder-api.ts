import { Hono } from 'hono';
import { outsideCluster } from '../../node/common/local-api-error.ts';
import { readQuery } from '../../protocol/http/route-server.ts';
import { RECORDER_ROUTES } from '../../protocol/messages/recorder-messages.ts';
import type { ClusterRecording } from './cluster-recording.ts';

export type RecordingService = Pick<ClusterRecording, 'capture' | 'failedTasks' | 'captureFailed'>;

const PCAPNG = { 'content-type': 'application/x-pcapng' };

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
    const request = readQuery(context.req.query(), RECORDER_ROUTES.RecordedPackets.query);
    return context.body(await inCluster().capture(request), 200, PCAPNG);
  });
  app.get('/recorder/failed', async (context) => context.json(await inCluster().failedTasks()));
  app.get('/recorder/failed/packets', async (context) => {
    const { task } = readQuery(context.req.query(), RECORDER_ROUTES.FailedTaskPackets.query);
    return context.body(await inCluster().captureFailed(task), 200, PCAPNG);
  });
  return app;
}
