import { IpamError } from '../../ipam/ipam-error.ts';
import { claimTaskAddresses } from '../objects/addresses.ts';
import type { TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, withStatus } from '../state/task-states.ts';
import type { ReconcilePass } from './reconcile-pass.ts';

/**
 * Gives new tasks their addresses, all of a task's or none, and makes them pending. A task that a
 * network has no address for stays new and says so; each pass tries again, and there is one whenever
 * anything is released.
 */
export function allocateTasks(draft: Draft, pass: ReconcilePass): void {
  // By the networks that had none: within a pass addresses become only fewer.
  const refusals = new Map<string, string>();
  for (const task of [...draft.all('tasks')]) {
    if (task.status.state !== 'new' || !isLive(task)) continue;
    const networks = task.networkIds.join(' ');
    const refusal = refusals.get(networks);
    if (refusal !== undefined) {
      refuse(draft, task, refusal, pass);
      continue;
    }
    try {
      const attachments = claimTaskAddresses(draft, task);
      const status = { state: 'pending', message: 'pending task scheduling' } as const;
      draft.save('tasks', {
        ...withStatus(task, status, pass.nowMs),
        attachments,
        holdsAddresses: true,
      });
    } catch (error) {
      if (!(error instanceof IpamError)) throw error;
      refusals.set(networks, error.message);
      refuse(draft, task, error.message, pass);
    }
  }
}

function refuse(draft: Draft, task: TaskRecord, err: string, pass: ReconcilePass): void {
  if (task.status.err === err) return; // Said already: an endless loop otherwise.
  const status = { state: 'new', message: 'pending task allocation', err } as const;
  draft.save('tasks', withStatus(task, status, pass.nowMs));
}
