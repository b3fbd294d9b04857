import type { Context } from 'hono';

/** Role of a host in the `Swarm` header of `/_ping` (moby `SwarmStatus`). */
export type SwarmState = 'inactive' | 'active/worker' | 'active/manager';

/** Responds to `/_ping` as the Docker Engine does. */
export function answerPing(c: Context, swarm: SwarmState): Response {
  c.header('Cache-Control', 'no-cache, no-store, must-revalidate');
  c.header('Pragma', 'no-cache');
  c.header('Swarm', swarm);
  c.header('Content-Type', 'text/plain; charset=utf-8');
  return c.body('OK');
}
