import type { Context } from 'hono';

/**
 * Cluster role of a host, which the docker CLI reads from the `Swarm` header of a ping (moby
 * `SwarmStatus`).
 */
export type SwarmState = 'inactive' | 'active/worker' | 'active/manager';

/** Answers `/_ping` as the engine does. */
export function answerPing(c: Context, swarm: SwarmState): Response {
  c.header('Cache-Control', 'no-cache, no-store, must-revalidate');
  c.header('Pragma', 'no-cache');
  c.header('Swarm', swarm);
  c.header('Content-Type', 'text/plain; charset=utf-8');
  return c.body('OK');
}
