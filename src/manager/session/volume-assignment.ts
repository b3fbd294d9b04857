import { keepsVolumes } from '../../protocol/options/volume-labels.ts';
import type { TaskAssignment } from '../../protocol/session-protocol.ts';
import { volumesOf } from '../objects/task-volumes.ts';
import type { TaskRecord } from '../state/records.ts';
import { stateOrder } from '../state/task-states.ts';

/** Adds what the node must check about a task's local volumes, and gives them their recorded names. */
export function withVolumes(assignment: TaskAssignment, task: TaskRecord): TaskAssignment {
  const { container } = assignment;
  const { binding, serviceLabels, status, spec } = task;
  const isBound = keepsVolumes(serviceLabels) && volumesOf(task).some(({ isLocal }) => isLocal);
  if (container?.mounts === undefined || !(isBound || binding)) return assignment;
  // A target can be a template too, so only the position relates a mount to its spec.
  const bound = (spec.ContainerSpec.Mounts ?? []).map(({ Target }) =>
    binding?.volumes.find(({ target }) => target === Target),
  );
  const mounts = container.mounts.map((mount, at) => {
    const name = bound[at]?.name;
    return name === undefined ? mount : { ...mount, Source: name };
  });
  const volumes = bound.flatMap((one, at) =>
    one ? { ...one, target: mounts[at]?.Target ?? '' } : [],
  );
  return {
    ...assignment,
    container: { ...container, mounts },
    ...(binding && { binding: { ...binding, volumes } }),
    ...(stateOrder(status.state) >= stateOrder('starting') && { hasUsedVolumes: true }),
  };
}
