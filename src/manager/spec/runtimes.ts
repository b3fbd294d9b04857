import type { RuntimeKind } from '../protocol/session-protocol.ts';
import type { NodeRecord } from '../state/records.ts';

/** The label that says how a service's tasks are run. */
export const RUNTIME_LABEL = 'weft.runtime';
/** What the label can say. */
export const RUNTIMES: readonly RuntimeKind[] = ['process', 'docker'];
/** What agents run that do not tell. */
const DEFAULT_RUNTIMES: readonly RuntimeKind[] = ['process'];

/** How the tasks of a service with these labels are run: by Docker, unless they say otherwise. */
export function runtimeOf(labels: Readonly<Record<string, string>> = {}): RuntimeKind {
  const label = Object.hasOwn(labels, RUNTIME_LABEL) ? labels[RUNTIME_LABEL] : undefined;
  return label === 'process' ? 'process' : 'docker';
}

/** Whether `node` can run such tasks. */
export function hasRuntime({ description }: NodeRecord, runtime: RuntimeKind): boolean {
  return (description.runtimes ?? DEFAULT_RUNTIMES).includes(runtime);
}
