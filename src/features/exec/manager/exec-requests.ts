import type { ManagerPart } from '../../../manager/manager-part.ts';
import { managerAddress } from '../../../manager/objects/managers.ts';
import type { LeaderPort } from '../../../manager/session/session-api.ts';
import { newId } from '../../../manager/state/ids.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { NodeRecord } from '../../../manager/state/records.ts';
import { notFound } from '../../../protocol/http/manager-error.ts';
import { EXEC_ROUTES } from '../../../protocol/peer-routes.ts';
import type { ExecRequest } from '../../../protocol/session-protocol.ts';
import { cannotExec, requireExecNode } from './exec-targets.ts';

/** The leader's side of `weft service exec`. */
export const EXEC_REQUESTS: ManagerPart = {
  name: 'exec-requests',
  peerRoutes(port, term) {
    const serial = term.scope.serial();
    port.serve(EXEC_ROUTES, {
      ExecRequest: ({ caller, body }) => serial.run(() => requestExec(term, port, caller, body)),
    });
  },
};

/**
 * Tells a task's node to connect to `manager` for a command. The task's record changes first, so
 * that every manager has the event, and a deposed leader starts nothing. Calls must not overlap,
 * because two changes in one transaction would be one event.
 */
async function requestExec(
  { writer, random }: ManagerContext,
  port: LeaderPort,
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
  if (port.request(node.id, message)) return;
  throw cannotExec(task, `node ${node.description.hostname} is not connected`);
}
