import type { Signal } from '@preact/signals';
import type { VNode } from 'preact';
import { useMemo } from 'preact/hooks';
import { compareNames } from '../../../../core/natural-order.ts';
import { countOf } from '../../../../core/phrases.ts';
import type { FloatingRow, NodeRow, TaskRow } from '../../../../protocol/dashboard-types.ts';
import type { NodeLoad } from '../../../../protocol/messages/dashboard-messages.ts';
import { formatBytes, formatPercent } from '../data/figures.ts';
import { useCluster } from '../data/live-cluster.ts';
import { isLost, phaseOf, TASK_PHASES } from '../data/task-phases.ts';
import { Empty, NodeLink, Panel, partyHref, Scroller, Warning } from '../widgets/elements.tsx';
import { Icon, type IconName } from '../widgets/icons.tsx';
import { useIsNarrow } from '../widgets/narrow-screen.ts';

/** Maximum numbers of nodes and of tasks with which the squares have names. */
const NAMED_NODES_MAX = 6;
const NAMED_TASKS_MAX = 30;
/** Ratio from which a meter warns. */
const HIGH_USE = 0.9;
/** Loss ratio from which a path counts as lossy, as in the agent's findings. */
const HIGH_LOSS = 0.1;

const FIGURES = {
  Load: 'Load average. A full bar means that all processors are busy.',
  Mem: 'Memory in use',
  Disk: 'Space in use on the file system of the state directory',
  Loss: 'Highest packet loss to another node',
};

/** Text in place of a node's figures. */
const WITHOUT_FIGURES = {
  ready: 'no report',
  silent: 'not answering',
  down: 'down',
  unknown: 'no report',
};

export const NODE_ICONS: Readonly<Record<NodeRow['state'], IconName>> = {
  ready: 'ok',
  silent: 'fault',
  down: 'fault',
  unknown: 'unknown',
};

/** Shows a row per node, with its load, its loss and a square for each task. Lost nodes come first. */
export function NodesPanel(props: {
  readonly nodes: readonly NodeRow[];
  readonly tasks: readonly TaskRow[];
  readonly floating: readonly FloatingRow[];
}): VNode {
  const { nodes, tasks, floating } = props;
  const tasksOf = useMemo(() => {
    const sorted = tasks.toSorted((a, b) => compareNames(a.name, b.name));
    return Map.groupBy(sorted, ({ nodeId }) => nodeId);
  }, [tasks]);
  const unplaced = tasks.filter(({ nodeId }) => !nodes.some(({ id }) => id === nodeId));
  const isNamed = tasks.length <= NAMED_TASKS_MAX && nodes.length <= NAMED_NODES_MAX;
  const isStacked = useIsNarrow() || nodes.length <= NAMED_NODES_MAX;
  const running = nodes
    .filter((node) => !isLost(node))
    .flatMap(({ id }) => tasksOf.get(id) ?? [])
    .filter(({ state }) => state === 'running');
  const note = `${countOf(nodes.length, 'node')}, ${countOf(running.length, 'running task')}`;
  if (nodes.length === 0) {
    return (
      <Panel title="Nodes" class="nodes">
        <Empty>The nodes appear when this host is in a cluster.</Empty>
      </Panel>
    );
  }
  return (
    <Panel
      title="Nodes"
      class={`nodes ${isStacked ? 'stacked' : 'dense'} ${isNamed ? 'named' : ''}`}
      note={note}
    >
      <Scroller label="Nodes and their tasks">
        <table style={{ '--rows': nodes.length }}>
          <Head isStacked={isStacked} />
          <tbody>
            {unplaced.length > 0 && (
              <tr>
                <th scope="row" colSpan={5} class="quiet">
                  <Icon name="unknown" /> Without a node
                </th>
                <Squares tasks={unplaced} isNodeLost={false} isNamed={isNamed} />
              </tr>
            )}
            {nodes
              .toSorted((a, b) => +isLost(b) - +isLost(a) || compareNames(a.name, b.name))
              .map((node) => (
                <tr key={node.id} data-node={node.name} data-state={node.state}>
                  <NodeCells node={node} />
                  <Squares
                    tasks={tasksOf.get(node.id) ?? []}
                    isNodeLost={isLost(node)}
                    isNamed={isNamed}
                  />
                </tr>
              ))}
          </tbody>
        </table>
      </Scroller>
      <FloatingAddresses floating={floating} nodes={nodes} />
      <footer class="legend">
        {TASK_PHASES.map((phase) => (
          <span key={phase}>
            <i class={`square ${phase}`} /> {phase}
          </span>
        ))}
      </footer>
    </Panel>
  );
}

function Head({ isStacked }: { readonly isStacked: boolean }): VNode {
  return (
    <thead>
      <tr>
        <th>Node</th>
        {Object.entries(FIGURES).map(([name, title]) => (
          <th key={name} class="number" title={title}>
            {name}
          </th>
        ))}
        <th class="tasks">
          <span class={isStacked ? 'unseen' : undefined}>Tasks</span>
        </th>
      </tr>
    </thead>
  );
}

function FloatingAddresses(props: {
  readonly floating: readonly FloatingRow[];
  readonly nodes: readonly NodeRow[];
}): VNode | null {
  if (props.floating.length === 0) return null;
  return (
    <footer class="chips">
      <span class="quiet">Floating</span>
      {props.floating.map(({ address, nodeId }) => {
        const holder = props.nodes.find(({ id }) => id === nodeId);
        return (
          <span key={address} data-floating={address}>
            {address} <span class="quiet">on</span>{' '}
            {holder ? <NodeLink name={holder.name} id={holder.id} /> : 'no node'}
          </span>
        );
      })}
    </footer>
  );
}

function NodeCells({ node }: { readonly node: NodeRow }): VNode {
  const { state, role = 'worker', availability = 'active', load, lossRatio } = node;
  const tag = availability !== 'active' ? availability : role !== 'worker' && role;
  return (
    <>
      <th scope="row">
        <div>
          <Icon name={NODE_ICONS[state]} label={state} />
          <NodeLink name={node.name} id={node.id} />
          {tag && <small>{tag}</small>}
        </div>
      </th>
      {state !== 'ready' || load === undefined ? (
        <td colSpan={4} class="absent" title={node.reason}>
          {WITHOUT_FIGURES[state]}
        </td>
      ) : (
        <LoadCells load={load} lossRatio={lossRatio} />
      )}
    </>
  );
}

function LoadCells(props: {
  readonly load: NodeLoad;
  readonly lossRatio: number | undefined;
}): VNode {
  const { average, cpus, memoryUsedBytes, memoryBytes, disk } = props.load;
  const { Load, Memory, Disk } = loadTexts(props.load);
  return (
    <>
      <Meter ratio={average / cpus} text={average.toFixed(average < 100 ? 1 : 0)} title={Load} />
      <Meter ratio={memoryUsedBytes / memoryBytes} title={Memory} />
      {disk && Disk ? <Meter ratio={disk.usedBytes / disk.sizeBytes} title={Disk} /> : <td />}
      <td class="number">
        <Loss ratio={props.lossRatio} />
      </td>
    </>
  );
}

export function loadTexts({ average, cpus, memoryUsedBytes, memoryBytes, disk }: NodeLoad) {
  return {
    Load: `${average.toFixed(2)} on ${countOf(cpus, 'processor')}`,
    Memory: `${formatBytes(memoryUsedBytes)} of ${formatBytes(memoryBytes)}`,
    Disk: disk && `${formatBytes(disk.usedBytes)} of ${formatBytes(disk.sizeBytes)}`,
  };
}

export function Loss({ ratio }: { readonly ratio: number | undefined }): VNode {
  if (ratio === undefined) return <span class="quiet">–</span>;
  if (ratio >= HIGH_LOSS) return <Warning>{formatPercent(ratio)}</Warning>;
  return <span class={ratio === 0 ? 'quiet' : undefined}>{formatPercent(ratio)}</span>;
}

function Meter(props: {
  readonly ratio: number;
  readonly title: string;
  readonly text?: string;
}): VNode {
  const { ratio, title, text } = props;
  const percent = Math.round(ratio * 100);
  return (
    <td class="number" title={title}>
      <span
        class={`meter ${ratio >= HIGH_USE ? 'high' : ''}`}
        style={{ backgroundSize: `${Math.min(percent, 100)}% 100%` }}
      >
        {text ?? `${percent}%`}
      </span>
    </td>
  );
}

interface SquaresProps {
  readonly tasks: readonly TaskRow[];
  readonly isNodeLost: boolean;
  readonly isNamed: boolean;
}

/** Shows tasks as squares. Redraws the squares only if they look different. */
function Squares(props: SquaresProps): VNode {
  const { tasks, isNodeLost, isNamed } = props;
  const { pointed } = useCluster();
  const marked = tasks.some(({ service }) => service === pointed.value) ? pointed.value : undefined;
  const look = tasks
    .map(({ id, name, state, error, isCanary }) => [id, name, state, error, isCanary])
    .join();
  return useMemo(() => drawSquares(props, marked, pointed), [look, isNodeLost, isNamed, marked]);
}

/** Draws a node's squares. The keyboard skips them, because the node's page lists the tasks. */
function drawSquares(
  { tasks, isNodeLost, isNamed }: SquaresProps,
  marked: string | undefined,
  pointed: Signal<string | undefined>,
): VNode {
  const phases = Map.groupBy(tasks, (task) => phaseOf(task, isNodeLost));
  const summary = [...phases].map(([phase, { length }]) => `${length} ${phase}`).join(', ');
  const point = (service: string | undefined) => () => {
    pointed.value = service;
  };
  return (
    <td class="tasks">
      <span class="unseen">{summary || 'none'}</span>
      <div aria-hidden="true" onPointerLeave={point(undefined)}>
        {tasks.map((task) => (
          <a
            key={task.id}
            class={marked !== undefined && marked === task.service ? 'pointed' : undefined}
            href={partyHref({
              kind: task.service ? 'service' : 'container',
              name: task.service ?? task.name,
            })}
            tabIndex={-1}
            title={[task.name, task.state, task.error ?? []].flat().join(': ')}
            data-task={task.name}
            data-state={task.state}
            onPointerEnter={point(task.service)}
          >
            <i class={`square ${phaseOf(task, isNodeLost)}`} />
            {isNamed && <span class="name">{task.name}</span>}
            {isNamed && task.isCanary && <small class="tag">canary</small>}
          </a>
        ))}
      </div>
    </td>
  );
}
