// Summarizes the leader's records of services for the dashboard.

import type { ServiceHealth } from '../../../manager/cluster-health.ts';
import {
  canaryShareOf,
  canaryStateOf,
  hasCanary,
  isCanaryTask,
} from '../../../manager/objects/canary-updates.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ServiceRecord, TaskRecord } from '../../../manager/state/records.ts';
import { isFinished, isLive, slotKeyOf } from '../../../manager/state/task-states.ts';
import { NAMESPACE_LABEL } from '../../../protocol/docker/namespace.ts';
import {
  isGlobal,
  isJob,
  modeOf,
  type ServiceSpec,
} from '../../../protocol/docker/service-spec.ts';
import type { ReportedService } from '../../../protocol/messages/dashboard-messages.ts';
import type { NodeVolume } from '../../../protocol/messages/volume-messages.ts';
import { runtimeOf } from '../../../protocol/options/runtimes.ts';
import { listVolumes, volumesOfService } from '../../volumes/manager/volume-list.ts';

export function reportedServices(
  state: StateView,
  health: readonly ServiceHealth[],
): ReportedService[] {
  const counts = new Map(health.map((one) => [one.name, one]));
  const volumes = listVolumes(state);
  return Array.from(state.all('services'), (service) => {
    const { spec, update } = service;
    const { name = service.id, running, desired, updated } = counts.get(spec.Name ?? '') ?? {};
    const tasks = [...state.tasksOfService(service.id)];
    const canaries = tasks.filter(
      (task) => isCanaryTask(task, service) && isLive(task) && task.status.state === 'running',
    );
    const stable = hasCanary(service) ? service.previous.spec : undefined;
    return {
      name,
      running: running && running - canaries.length,
      desired,
      update: canaryStateOf(service) === 'waiting' ? 'canary' : update?.state,
      updated,
      canary: stable && { share: canaryShareOf(service), failures: update?.failures ?? 0 },
      stack: spec.Labels?.[NAMESPACE_LABEL],
      mode: modeOf(spec),
      job: isJob(spec) ? lastRun(service, tasks) : undefined,
      details: {
        image: imageOf(stable ?? spec),
        canaryImage: stable && imageOf(spec),
        updateMessage: update?.message,
        volumes: byName(volumesOfService(volumes, name)),
      },
    };
  });
}

function byName(copies: readonly NodeVolume[]): { name: string; nodes: string[] }[] {
  const groups = [...Map.groupBy(copies, ({ Name }) => Name)];
  return groups.map(([name, all]) => ({
    name,
    nodes: all.flatMap(({ Node }) => Node.Hostname || []),
  }));
}

function imageOf(spec: ServiceSpec): string | undefined {
  return runtimeOf(spec.Labels) === 'docker' ? spec.TaskTemplate.ContainerSpec.Image : undefined;
}

/** Judges a job's latest run. A run has failed once no task is left to complete it. */
function lastRun(
  { spec, job, createdAtMs }: ServiceRecord,
  all: readonly TaskRecord[],
): ReportedService['job'] {
  const tasks = all.filter(({ jobIteration }) => jobIteration === job?.iteration);
  const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } = spec.Mode?.ReplicatedJob ?? {};
  const total = isGlobal(spec) ? new Set(tasks.map(slotKeyOf)).size : TotalCompletions;
  const completed = tasks.filter(({ status }) => status.state === 'complete').length;
  const isOver = tasks.every(({ status }) => isFinished(status.state));
  const hasFailed = tasks.some(({ isFinal, status }) => isFinal && status.state !== 'complete');
  const startedAtMs = job?.startedAtMs ?? createdAtMs;
  if (!isOver || (!hasFailed && completed < total && !isGlobal(spec))) {
    return { state: 'running', completed, total, atMs: startedAtMs };
  }
  const atMs = tasks.reduce((last, { status }) => Math.max(last, status.timestampMs), startedAtMs);
  return { state: hasFailed ? 'failed' : 'completed', completed, total, atMs };
}
