import type { ChangeProgress } from '../../../src/protocol/messages/confirmation-messages.ts';
import type { LabAgent } from './cluster.ts';

/** Maximum number of requests, each of which waits for up to 30 s. */
const REQUESTS_MAX = 4;

/**
 * Waits until all earlier changes are in force. Use it after a change by the API, Docker's client or
 * a command that does not wait. It does not wait for new tasks.
 */
export async function inForce({ api }: LabAgent): Promise<void> {
  let progress: ChangeProgress | undefined;
  for (let requests = 0; requests < REQUESTS_MAX; requests += 1) {
    const body = { Revision: progress?.Revision };
    progress = (await api.json('POST', '/weft/changes/wait', { body })) as ChangeProgress;
    if (progress.InForce) return;
  }
  throw new Error(`The changes are not in force: ${JSON.stringify(progress)}`);
}
