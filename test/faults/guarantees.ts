import type { Event } from './history.ts';

export const GUARANTEES = {
  1: 'A connection breaks only if an end has ended, a rule forbids it, or its node was lost',
  2: 'A planned operation fails no request',
  3: 'No forbidden packet arrives after the command has returned with success',
  4: 'A sticky client keeps a living task',
  5: 'No healthy task is stopped by a fault that is shorter than its grace time',
  6: "weft's count of connections equals the tasks' sockets",
  7: 'Nothing is left after the removal of all services',
  8: 'A task finds every acknowledged write on its volume, and no predecessor still writes',
  9: 'No plaintext travels between sites',
  10: 'A removed node neither serves the cluster nor reaches its tasks',
  11: 'A protected route admits exactly the visitors that its options name',
  run: 'The run is complete, has enough traffic of each kind, and no agent crashes',
  overloaded: 'The machine keeps up with the run',
} as const;

export interface Violation {
  readonly guarantee: keyof typeof GUARANTEES;
  readonly text: string;
  /** Events that prove the violation. */
  readonly events: readonly Event[];
}
