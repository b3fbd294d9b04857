import type { NodeCause } from './records.ts';

/** Status messages of nodes, by which leaders up to release 0.3.0 store and read a cause. */
export const STORED_MESSAGES: Readonly<Record<NodeCause, string>> = {
  restart: 'agent is restarting',
  silence: 'agent is silent',
  outage: 'most nodes are silent',
  overload: 'leader was overloaded',
  unreachable: 'its peers cannot reach it',
  unheard: "the leader's gossip cannot reach it",
  heartbeat: 'heartbeat failure',
};

const CAUSES = Object.keys(STORED_MESSAGES) as readonly NodeCause[];

export function causeInMessage(message: string): NodeCause | undefined {
  return message === '' ? undefined : CAUSES.find((cause) => STORED_MESSAGES[cause] === message);
}
