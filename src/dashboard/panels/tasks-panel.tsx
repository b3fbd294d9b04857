import type { VNode } from 'preact';
import { compareNames } from '../../core/natural-order.ts';
import type { NodeRow, TaskRow } from '../../protocol/dashboard-types.ts';
import { isLost, phaseOf } from '../data/task-phases.ts';
import { type Column, DataTable } from '../widgets/data-table.tsx';
import { Ago, Empty, NodeLink, Panel, ServiceLink } from '../widgets/elements.tsx';

interface TasksProps {
  readonly tasks: readonly TaskRow[];
  readonly nodes: readonly NodeRow[];
  /** Column that would repeat the subject of the page. */
  readonly without: 'Service' | 'Node';
}

export function TasksPanel({ tasks, nodes, without }: TasksProps): VNode {
  const nodeOf = (task: TaskRow) => nodes.find(({ id }) => id === task.nodeId);
  const columns: Column<TaskRow>[] = [
    {
      title: 'Task',
      kind: 'key',
      value: ({ name }) => name,
      cell: ({ name }) => (
        <span class="name" title={name}>
          {name}
        </span>
      ),
    },
    {
      title: 'State',
      value: ({ state }) => state,
      cell: (task) => {
        const node = nodeOf(task);
        const phase = phaseOf(task, node !== undefined && isLost(node));
        return (
          <>
            <i class={`square ${phase}`} /> {phase === 'unknown' ? `was ${task.state}` : task.state}
          </>
        );
      },
    },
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
      title: 'Since',
      kind: 'number',
      value: (task) => task.changedAtMs,
      cell: ({ changedAtMs }) => changedAtMs && <Ago atMs={changedAtMs} />,
    },
    {
      title: 'Addresses',
      kind: 'prose',
      value: ({ addresses }) => addresses.join(', ') || undefined,
    },
    { title: 'Error', kind: 'prose', value: ({ error }) => error },
  ];
  const hasErrors = tasks.some(({ error }) => error);
  return (
    <Panel title="Tasks" note={tasks.length || undefined}>
      {tasks.length === 0 ? (
        <Empty>No tasks.</Empty>
      ) : (
        <DataTable
          label="Tasks"
          columns={columns.filter(
            ({ title }) => title !== without && (hasErrors || title !== 'Error'),
          )}
          rows={tasks.toSorted((a, b) => compareNames(a.name, b.name))}
          keyOf={({ id }) => id}
          attributesOf={({ name, state }) => ({ 'data-task': name, 'data-state': state })}
        />
      )}
    </Panel>
  );
}
