import type { ClusterUsage, TaskRow } from '../../../protocol/dashboard-types.ts';
import { sumUsage, type UsageSeries } from '../../../protocol/messages/usage-series.ts';
import type { Observation } from './report-collector.ts';

/**
 * Collects the series of tasks, and adds them up by service and node. A service has no sum while
 * one of its running tasks is not measured, such as a task of an older or silent node.
 */
export function clusterUsage(
  answering: readonly Observation[],
  tasks: readonly TaskRow[],
): ClusterUsage {
  const reports = answering.flatMap(({ node, last }) =>
    last?.report.usage ? { id: node.id, tasks: last.report.tasks, usage: last.report.usage } : [],
  );
  const measured = new Set(reports.flatMap((report) => report.tasks.map(({ id }) => id)));
  const started = tasks.filter(({ state }) => state === 'running' || state === 'starting');
  const startedIds = new Set(started.map(({ id }) => id));
  const partial = new Set(started.filter(({ id }) => !measured.has(id)).map((one) => one.service));
  const all = reports.flatMap(({ usage }) => usage);
  return {
    tasks: all
      .filter(({ id }) => startedIds.has(id))
      .map(({ id, cpus, memoryBytes }): [string, UsageSeries] => [id, { cpus, memoryBytes }]),
    services: [...Map.groupBy(all, ({ service }) => service)]
      .filter(([service]) => !partial.has(service))
      .map(([service, parts]) => [service, sumUsage(parts)]),
    nodes: reports.map(({ id, usage }) => [id, sumUsage(usage)]),
  };
}
