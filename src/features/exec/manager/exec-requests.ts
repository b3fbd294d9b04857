import { managerAddress } from '../../../manager/objects/managers.ts';
import type { Dispatcher } from '../../../manager/session/dispatcher.ts';
import { newId } from '../../../manager/state/ids.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { NodeRecord } from '../../../manager/state/records.ts';
import { notFound } from '../../../protocol/http/manager-error.ts';
import type { ExecRequest } from '../../../protocol/session-protocol.ts';
import { cannotExec, requireExecNode } from './exec-targets.ts';

/**
 * Tells a task's node to connect to `manager` for a command. The task's record changes first, so
 * that every manager has the event, and a deposed leader starts nothing. Calls must not overlap,
 * because two changes in one transaction would be one event.
 */
export async function requestExec(
  { writer, random, dispatcher }: ManagerContext & { readonly dispatcher: Dispatcher },
  manager: NodeRecord,
  { requestId, taskId, program, user }: ExecRequest,
): Promise<void> {
  const from = manager.description.hostname;
  const { task, node } = await writer.write((draft) => {
    const task = draft.find('tasks', taskId);
    if (task === undefined) throw notFound('task', taskId);
    const node = requireExecNode(draft, task);
    const lastExec = { id: newId(random), program, from, ...(user === undefined ? {} : { user }) };
    draft.save('tasks', { ...task, lastExec });
    return { task, node };
  });
  const message = { kind: 'exec', requestId, taskId, manager: managerAddress(manager) } as const;
  if (dispatcher.request(node.id, message)) return;
  throw cannotExec(task, `node ${node.description.hostname} is not connected`);
}
