import { SECRET_IMAGE_LABEL } from '../../../core/masking.ts';
import { requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { createTask } from '../../../manager/objects/task-lifecycle.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { isNodeBound } from '../../../manager/state/task-states.ts';
import type { ContainerSpec } from '../../../protocol/docker/container-spec.ts';
import { modeOf, type ServiceSpec, type TaskSpec } from '../../../protocol/docker/service-spec.ts';
import { invalid, preconditionFailed } from '../../../protocol/http/manager-error.ts';
import type { RunRequest } from '../../../protocol/messages/run-messages.ts';
import { DISCOVERY_OPTIONS } from '../../../protocol/options/discovery-labels.ts';
import { OPTIONS } from '../../../protocol/options/option-tables.ts';
import { runtimeOf } from '../../../protocol/options/runtimes.ts';

/** Log of a container, which carries the output. The service's driver may keep too little, or none. */
const LOG_DRIVER = {
  Name: 'json-file',
  Options: { mode: 'blocking', 'max-size': '500m', 'max-file': '2' },
};

/** Container labels that store settings. The others could draw traffic, from weft or from a proxy. */
const SETTING_LABELS: readonly string[] = OPTIONS.container
  .map(({ label }) => label)
  .filter((label) => !DISCOVERY_OPTIONS.some((row) => row.label === label))
  .concat(SECRET_IMAGE_LABEL);

/**
 * Creates the task of `weft service run`. It has the service's ID, and so its traffic rules, but
 * belongs to no slot: nothing counts, updates or restarts it.
 *
 * @throws {ManagerError} PRECONDITION for a discovered service or an old manager, INVALID for a
 *   task of another service
 */
export function createOneOffTask(
  draft: Draft,
  { job: _, ...service }: ServiceRecord,
  request: RunRequest & { readonly id: string },
  pass: Parameters<typeof createTask>[3],
): void {
  const action = `run a command with service ${service.spec.Name}`;
  if (service.labelled !== undefined) {
    throw preconditionFailed(
      `Cannot ${action}: it stands for labeled containers, expected a service with tasks`,
    );
  }
  requireManagerFeature(draft, 'one-off-tasks', action);
  const model = [...draft.tasksOfService(service.id)].find(({ id }) => id === request.Task);
  if (request.Task && model === undefined) {
    throw invalid(
      `Invalid Task: expected the ID of a task of service ${service.spec.Name}`,
      'Task',
    );
  }
  const constraints = model && isNodeBound(model) ? [`node.id==${model.nodeId}`] : [];
  const spec = { ...service.spec, TaskTemplate: taskSpecOf(service.spec, request, constraints) };
  // A template such as `data-{{.Task.Slot}}` must name a volume that the service has.
  const place = { id: request.id, slot: model?.slot ?? (modeOf(spec) === 'replicated' ? 1 : 0) };
  const task = createTask(draft, { ...service, spec, ports: [] }, place, pass);
  draft.save('tasks', { ...task, desiredState: 'complete', isNumbered: true, isOneOff: true });
}

/** Omits whatever draws traffic, needs input, or competes with the replicas for a node. */
function taskSpecOf(
  spec: ServiceSpec,
  request: RunRequest,
  constraints: readonly string[],
): TaskSpec {
  const { ContainerSpec: container, Placement, Resources } = spec.TaskTemplate;
  const labels = Object.entries(container.Labels ?? {});
  const { GenericResources = [] } = Resources?.Reservations ?? {};
  return {
    ...spec.TaskTemplate,
    ContainerSpec: {
      ...container,
      ...commandOf(spec, request),
      ...(request.Env && { Env: environmentOf(spec, request.Env) }),
      Labels: Object.fromEntries(labels.filter(([name]) => SETTING_LABELS.includes(name))),
      Healthcheck: { Test: ['NONE'] },
      TTY: false,
      OpenStdin: false,
    },
    RestartPolicy: { Condition: 'none' },
    Placement: {
      ...Placement,
      Constraints: [...(Placement?.Constraints ?? []), ...constraints],
      MaxReplicas: 0,
    },
    Resources: { ...Resources, Reservations: { GenericResources } },
    LogDriver: LOG_DRIVER,
  };
}

function commandOf(
  { Labels }: ServiceSpec,
  { Command, Entrypoint }: RunRequest,
): Pick<ContainerSpec, 'Command' | 'Args'> {
  if (Entrypoint) return { Command: [Entrypoint], Args: Command };
  const keepsEntrypoint = Entrypoint === undefined && runtimeOf(Labels) === 'docker';
  return keepsEntrypoint ? { Args: Command } : { Command, Args: [] };
}

/** A bare name stays for a container, where it unsets the image's variable. */
function environmentOf({ Labels, TaskTemplate }: ServiceSpec, added: readonly string[]): string[] {
  const all = [...(TaskTemplate.ContainerSpec.Env ?? []), ...added];
  const byName = new Map(all.map((variable) => [variable.split('=', 1)[0], variable]));
  const isContainer = runtimeOf(Labels) === 'docker';
  return [...byName.values()].filter((variable) => isContainer || variable.includes('='));
}
