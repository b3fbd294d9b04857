import type { RuntimeKind } from '../protocol/session-protocol.ts';

/** The label that says how a service's tasks are run. */
export const RUNTIME_LABEL = 'weft.runtime';
/** What the label can say. */
export const RUNTIMES: readonly RuntimeKind[] = ['process', 'docker'];

/** How the tasks of a service with these labels are run: by Docker, unless they say otherwise. */
export function runtimeOf(labels: Readonly<Record<string, string>> = {}): RuntimeKind {
  const label = Object.hasOwn(labels, RUNTIME_LABEL) ? labels[RUNTIME_LABEL] : undefined;
  return label === 'process' ? 'process' : 'docker';
}
