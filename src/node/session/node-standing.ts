import { HttpError } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import {
  type ClusterSide,
  describeRecovery,
  type Recovery,
  type Standing,
} from '../../protocol/recovery.ts';
import { readSide } from './recovery-watch.ts';

const NOT_FOUND = 404;

/**
 * Asks a manager that has refused this node for the reason. Returns undefined without an answer.
 * An older manager records no removals, so its refusal means one unless a recovery explains it.
 *
 * @param assigned - Recovery in the node's last assignments.
 */
export async function askStanding(
  manager: string,
  trust: () => Caller,
  assigned: Recovery | undefined,
): Promise<(ClusterSide & { readonly standing: Standing }) | undefined> {
  try {
    const side = await readSide(manager, trust);
    const isExplained = side.isRemoved !== true && isNews(side.recovery, assigned);
    return { standing: isExplained ? 'unknown' : 'removed', ...side };
  } catch (error) {
    const detail = error instanceof HttpError ? error.detail : undefined;
    const lacksRoute = detail?.code === 'STATUS' && detail.status === NOT_FOUND;
    return lacksRoute ? { managers: [], standing: 'removed' } : undefined;
  }
}

/** Tells the operator of a node that the cluster's state lacks what to do. */
export function unknownAdvice(
  manager: string,
  recovery: Recovery | undefined,
  assigned: Recovery | undefined,
): string {
  const join = `weft join --token TOKEN ${manager}`;
  if (isNews(recovery, assigned))
    return `The cluster was ${describeRecovery(recovery)}, from a state without this node. To return, run: ${join}`;
  return (
    'The managers know neither this node nor its removal, so it keeps its tasks. ' +
    'If they run from an old snapshot, start them from their current disks. ' +
    `To accept their state and stop these tasks, run: ${join}`
  );
}

function isNews(recovery: Recovery | undefined, assigned?: Recovery): recovery is Recovery {
  return recovery !== undefined && recovery.id !== assigned?.id;
}
