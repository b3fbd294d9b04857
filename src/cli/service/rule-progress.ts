import type { UnconfirmedNode } from '../../protocol/messages/rule-messages.ts';
import { unlessMissing } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import type { WaitDeps } from './wait-clock.ts';

const POLL_MS = 100;
/** Default timeout of the confirmations. It covers an agent's restart on a busy host. */
const CONFIRM_TIMEOUT_MS = 30_000;

/**
 * Waits until the nodes have saved and applied the traffic rules, port restrictions and defaults of
 * some services and networks. Warns about the nodes that are down from the start, or too old to
 * confirm.
 *
 * @param objects - IDs of the services and networks.
 * @param hasLimits - True if these objects limit access. An older leader then causes a warning.
 * @param subject - The cluster's ID among `objects` stands for its encryption.
 * @throws {CliError} if another node has not confirmed by the timeout or an interruption
 */
export async function waitForRules(
  { client, terminal, clock }: WaitDeps,
  objects: readonly string[],
  hasLimits: boolean,
  subject: 'rules' | 'encryption' = 'rules',
): Promise<void> {
  const warn = (text: string): void => terminal.writeError(`Warning: ${text}\n`);
  const describe = ({ Hostname, Reason }: UnconfirmedNode): string =>
    `node ${Hostname} has not confirmed the ${subject}: ${Reason}`;
  /** IDs of the nodes that were ever awaited. The set is BOUNDED by the nodes. */
  const expected = new Set<string>();
  const untilMs = clock.limitMs ?? clock.elapsedMs + CONFIRM_TIMEOUT_MS;
  const read = () => unlessMissing(client.list('GET /weft/rules/unconfirmed'));
  for (;;) {
    const all = await clock.patiently(read);
    if (all === undefined) {
      if (hasLimits) warn('no node has confirmed the rules: the leader runs an older weft');
      return;
    }
    const nodes = all.filter(({ Objects }) => Objects.some((id) => objects.includes(id)));
    const awaited = nodes.filter(({ State }) => State === 'awaited');
    for (const { ID } of awaited) expected.add(ID);
    if (awaited.length > 0 && clock.elapsedMs < untilMs && (await clock.pause(POLL_MS))) continue;
    // A node that went down during the wait may only have a silent agent, and still forward packets.
    const missing = nodes.filter(({ ID }) => expected.has(ID));
    for (const node of nodes) if (!missing.includes(node)) warn(describe(node));
    if (missing.length === 0) return;
    const advice = 'The cluster keeps the change. Repeat the command to wait again';
    const state = `The ${subject} ${subject === 'rules' ? 'are' : 'is'} not in force yet`;
    throw refused([state, ...missing.map(describe), advice].join('\n'));
  }
}
