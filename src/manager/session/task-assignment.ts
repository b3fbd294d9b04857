import { argvOf, type PortConfig } from '../../core/service-spec.ts';
import type { PortAssignment, TaskAssignment } from '../protocol/session-protocol.ts';
import { millisecondsOf } from '../spec/common-spec.ts';
import { runtimeOf } from '../spec/runtimes.ts';
import { parseSignal } from '../spec/signals.ts';
import { filesOf } from '../spec/task-files.ts';
import { expandTemplate, expandVariable, type TemplateContext } from '../spec/templates.ts';
import { taskName } from '../state/lookup.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { containerAssignment } from './container-assignment.ts';
import { resolverOf, settingsOf } from './task-settings.ts';

/** What every container engine sends first (Docker's default stop signal and grace). */
const STOP_SIGNAL = 'SIGTERM';
const STOP_GRACE_MS = 10_000;

/** What `node` must know to run `task`. Templates are expanded. */
export function taskAssignment(task: TaskRecord, node: NodeRecord): TaskAssignment {
  const container = task.spec.ContainerSpec;
  const files = filesOf(container);
  const templates = templateContext(task, node);
  const runtime = runtimeOf(task.serviceLabels);
  const { healthCheck, ...settings } = settingsOf(task.spec);
  const dns = runtime === 'process' ? resolverOf(container) : undefined;
  return {
    id: task.id,
    serviceId: task.serviceId,
    serviceName: task.serviceName,
    slot: task.slot,
    name: taskName(task),
    desiredState: wantedState(task),
    runtime,
    argv: argvOf(task.spec),
    env: (container.Env ?? []).map((line) => expandVariable(line, templates)),
    ...(container.Dir ? { directory: container.Dir } : {}),
    ...(container.User ? { user: container.User } : {}),
    ...(container.Hostname ? { hostname: expandTemplate(container.Hostname, templates) } : {}),
    stopSignal: parseSignal(container.StopSignal ?? STOP_SIGNAL) ?? STOP_SIGNAL,
    stopGraceMs:
      container.StopGracePeriod === undefined
        ? STOP_GRACE_MS
        : millisecondsOf(container.StopGracePeriod),
    attachments: task.attachments,
    ...settings,
    ...(files.length === 0 ? {} : { files }),
    ...(task.hostPorts.length === 0 ? {} : { hostPorts: task.hostPorts.map(portAssignment) }),
    ...(runtime === 'docker'
      ? { container: containerAssignment(task, templates) }
      : {
          ...(healthCheck === undefined ? {} : { healthCheck }),
          ...(dns === undefined ? {} : { dns }),
        }),
  };
}

function templateContext(task: TaskRecord, { id, description }: NodeRecord): TemplateContext {
  return {
    service: { id: task.serviceId, name: task.serviceName, labels: task.serviceLabels },
    node: { id, hostname: description.hostname, ...description.platform },
    task: { id: task.id, name: taskName(task), slot: String(task.slot || id) },
  };
}

function wantedState({ desiredState }: TaskRecord): TaskAssignment['desiredState'] {
  return desiredState === 'shutdown' || desiredState === 'remove' ? desiredState : 'running';
}

/** A published port, in the words of the session. */
export function portAssignment({
  Protocol,
  TargetPort,
  PublishedPort,
}: PortConfig): PortAssignment {
  return { protocol: Protocol, targetPort: TargetPort, publishedPort: PublishedPort };
}
