import type { VNode } from 'preact';
import { shortDuration } from '../../../../core/durations.ts';
import { compareNames } from '../../../../core/natural-order.ts';
import type { DashboardState, NodeRow, TaskRow } from '../../../../protocol/dashboard-types.ts';
import { formatBytes } from '../data/figures.ts';
import { imageName } from '../data/service-text.ts';
import { isLost, phaseOf } from '../data/task-phases.ts';
import { usageColumns } from '../widgets/charts.tsx';
import { type Column, DataTable, numberColumn } from '../widgets/data-table.tsx';
import { Ago, NodeLink, Panel, ServiceLink } from '../widgets/elements.tsx';

interface TasksProps {
  readonly tasks: readonly TaskRow[];
  readonly state: Pick<DashboardState, 'nodes' | 'usage'>;
  /** Column that would repeat the subject of the page. */
  readonly without: 'Service' | 'Node';
}

/** Lists tasks. Omits the columns for which no task has a value. */
export function TasksPanel({ tasks, state, without }: TasksProps): VNode {
  const columns = columnsOf(state).filter(
    ({ title, value }) => title !== without && tasks.some((task) => value(task) !== undefined),
  );
  return (
    <Panel title="Tasks" class="task-list" note={tasks.length || undefined}>
      <DataTable
        label="Tasks"
        empty="No tasks."
        columns={columns}
        rows={tasks.toSorted((a, b) => compareNames(a.name, b.name))}
        keyOf={({ id }) => id}
        attributesOf={({ name, state }) => ({ 'data-task': name, 'data-state': state })}
      />
    </Panel>
  );
}

function columnsOf({ nodes, usage }: TasksProps['state']): Column<TaskRow>[] {
  const nodeOf = (task: TaskRow) => nodes.find(({ id }) => id === task.nodeId);
  const usageOf = new Map(usage.tasks);
  const ago = (atMs: number) => <Ago atMs={atMs} />;
  return [
    {
      title: 'Task',
      kind: 'key',
      value: ({ name }) => name,
      cell: ({ name, isCanary }) => (
        <>
          <span class="name" title={name}>
            {name}
          </span>{' '}
          {isCanary && <small class="tag">canary</small>}
        </>
      ),
    },
    { title: 'State', value: ({ state }) => state, cell: (task) => stateCell(task, nodeOf(task)) },
    {
      title: 'Service',
      value: ({ service }) => service,
      cell: ({ service }) => service && <ServiceLink name={service} />,
    },
    {
      title: 'Node',
      value: (task) => nodeOf(task)?.name,
      cell: (task) => {
        const node = nodeOf(task);
        return node && <NodeLink name={node.name} id={node.id} />;
      },
    },
    {
      title: 'Image',
      value: ({ image }) => image,
      cell: ({ image }) =>
        image && (
          <span class="name" title={image}>
            {imageName(image)}
          </span>
        ),
    },
    numberColumn('Since', (task) => task.changedAtMs, ago),
    {
      title: 'Addresses',
      kind: 'prose',
      value: ({ addresses }) => addresses.join(', ') || undefined,
    },
    ...usageColumns(({ id }: TaskRow) => usageOf.get(id)),
    numberColumn('Limit', (task) => task.memoryLimitBytes, formatBytes),
    { title: 'Error', kind: 'prose', value: ({ error }) => error },
  ];
}

function stateCell(task: TaskRow, node: NodeRow | undefined): VNode {
  const { state, failures, changedAtMs = 0 } = task;
  const phase = phaseOf(task, node !== undefined && isLost(node));
  return (
    <>
      <i class={`square ${phase}`} /> {phase === 'unknown' ? `was ${state}` : state}
      {failures && ` ${failures.count} times in ${shortDuration(changedAtMs - failures.sinceMs)}`}
    </>
  );
}
