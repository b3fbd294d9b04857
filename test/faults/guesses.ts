// Reads from an agent's log the guesses that may divert a sticky client.
import { nowMs } from './history.ts';
import type { UntimedEvent } from './journal.ts';

/** Returns the ejection or suspicion that a log line reports. `epochMs` is the agent's wall clock. */
export function guessOf(
  node: string,
  { msg, change, address, task, taskId = task, until }: Readonly<Record<string, unknown>>,
  epochMs: number,
  peers: readonly { readonly name: string; readonly address: string }[],
): UntimedEvent | undefined {
  if (msg === 'backend is ejected') {
    const untilMs = nowMs() + new Date(until as string).getTime() - epochMs;
    return { kind: 'ejection', node, task: `${taskId}`, untilMs };
  }
  // A node that takes over another's verdict has logged no suspicion.
  if (change !== 'suspected' && change !== 'failed') return undefined;
  const peer = peers.find((host) => host.address === address)?.name ?? `${address}`;
  return { kind: 'suspicion', node, peer };
}
