import type { RuntimeKind } from '../../protocol/session-protocol.ts';

/** Service label that selects the runtime of the service's tasks. */
export const RUNTIME_LABEL = 'weft.runtime';
/** Valid values of the `weft.runtime` label. */
export const RUNTIMES: readonly RuntimeKind[] = ['process', 'docker'];

/** Returns the runtime that a service's labels select. The default is `docker`. */
export function runtimeOf(labels: Readonly<Record<string, string>> = {}): RuntimeKind {
  const label = Object.hasOwn(labels, RUNTIME_LABEL) ? labels[RUNTIME_LABEL] : undefined;
  return label === 'process' ? 'process' : 'docker';
}
