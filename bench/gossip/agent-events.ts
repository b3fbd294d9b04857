import type { LabAgent } from '../../test/support/lab/cluster.ts';

/** Fields of an agent's log line that the benchmarks read. */
export interface AgentEvent {
  /** Time of the event, in milliseconds since the epoch. */
  readonly atMs: number;
  readonly msg: string;
  /** ID of the member's node. Only `member changed` events have this field and `change`. */
  readonly node?: string;
  readonly change?: string;
  /** ID of the task. Only `task` events have this field and `state`. */
  readonly taskId?: string;
  readonly state?: string;
}

/**
 * Returns the events that an agent has logged since `sinceMs`. The lab keeps only the end of each
 * log, so old events may be missing.
 */
export function eventsOf({ log }: LabAgent, sinceMs: number): readonly AgentEvent[] {
  return log.split('\n').flatMap((line): AgentEvent[] => {
    if (!line.startsWith('{') || !line.endsWith('}')) return [];
    const event = JSON.parse(line) as Omit<AgentEvent, 'atMs'> & { readonly time: string };
    const atMs = Date.parse(event.time);
    return atMs >= sinceMs ? [{ ...event, atMs }] : [];
  });
}

/**
 * Returns the time at which the agent first logged the node as failed since `sinceMs`, or
 * undefined.
 */
export function failedMs(agent: LabAgent, nodeId: string, sinceMs: number): number | undefined {
  const isFailure = ({ msg, node, change }: AgentEvent): boolean =>
    msg === 'member changed' && change === 'failed' && node === nodeId;
  return eventsOf(agent, sinceMs).find(isFailure)?.atMs;
}
