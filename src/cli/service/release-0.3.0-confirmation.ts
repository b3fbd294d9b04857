import type { ChangeProgress } from '../../protocol/messages/confirmation-messages.ts';
import { type AgentClient, unlessMissing } from '../common/agent-client.ts';

/**
 * Asks a leader that confirms only rules and encryption about some objects. Returns undefined if the
 * leader is older still.
 */
export async function readRuleProgress(
  client: AgentClient,
  objectIds: readonly string[],
): Promise<Pick<ChangeProgress, 'Reconciled' | 'Nodes' | 'Tasks'> | undefined> {
  const all = await unlessMissing(client.list('GET /weft/rules/unconfirmed'));
  const Nodes = all
    ?.filter(({ Objects }) => Objects.some((id) => objectIds.includes(id)))
    .map((node) => ({ ...node, OpenPorts: [] }));
  return Nodes && { Reconciled: true, Nodes, Tasks: [] };
}
