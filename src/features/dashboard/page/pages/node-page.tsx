import type { VNode } from 'preact';
import { compareNames } from '../../../../core/natural-order.ts';
import type { DashboardState, NodeDetails, NodeRow } from '../../../../protocol/dashboard-types.ts';
import type { PathRow } from '../../../../protocol/messages/dashboard-messages.ts';
import { formatCount, formatMs } from '../data/figures.ts';
import { useAnswer } from '../data/live-cluster.ts';
import { hrefOf } from '../data/page-routes.ts';
import { EventsPanel } from '../panels/events-panel.tsx';
import { OwnFindings } from '../panels/health-panel.tsx';
import { Loss, loadTexts, NODE_ICONS } from '../panels/nodes-panel.tsx';
import { TasksPanel } from '../panels/tasks-panel.tsx';
import { UsageCharts } from '../widgets/charts.tsx';
import { type Column, DataTable, numberColumn } from '../widgets/data-table.tsx';
import {
  Ago,
  Command,
  Empty,
  Facts,
  NodeLink,
  Notice,
  type PageProps,
  PageTitle,
  Panel,
} from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

const REFRESH_MS = 2_000;

/** Plain words for the states of path MTU discovery. */
const PATH_STATES: ReadonlyMap<string, string> = new Map([
  ['complete', 'ok'],
  ['searching', 'measuring'],
  ['confirming', 'measuring'],
  ['unanswered', 'no answer'],
  ['error', 'MTU too small'],
]);
const PATH_COLUMNS: readonly Column<PathRow>[] = [
  {
    title: 'Peer',
    kind: 'key',
    value: ({ peer }) => peer,
    cell: ({ peer }) => <NodeLink name={peer} />,
  },
  { title: 'State', value: ({ state }) => PATH_STATES.get(state) ?? state },
  { title: 'MTU', kind: 'number', value: ({ mtuBytes }) => mtuBytes },
  numberColumn('Round trip', ({ rttMs }) => rttMs, formatMs),
  {
    title: 'Loss',
    kind: 'number',
    value: ({ lossRatio }) => lossRatio,
    cell: ({ lossRatio }) => <Loss ratio={lossRatio} />,
  },
];
const DROP_COLUMNS: readonly Column<readonly [string, number]>[] = [
  { title: 'Reason', kind: 'key', value: ([reason]) => reason },
  numberColumn('Packets', ([, count]) => count, formatCount),
];

interface NodeProps {
  readonly state: DashboardState;
  readonly node: NodeRow;
  readonly packetPath?: string | undefined;
}

export function NodePage({ state, name }: PageProps): VNode {
  const node = findNode(state, name);
  if (node !== undefined) return <KnownNode state={state} node={node} />;
  return (
    <>
      <PageTitle kind="Node" title={name} />
      <Empty>
        The cluster has no node with this name or id.
        <Command text="weft node ls" />
      </Empty>
    </>
  );
}

export function findNode({ nodes }: DashboardState, key: string): NodeRow | undefined {
  return nodes.find(({ id }) => id === key) ?? nodes.find(({ name }) => name === key);
}

function KnownNode({ state, node }: NodeProps): VNode {
  const { id, name } = node;
  const { body, error } = useAnswer<NodeDetails>(`node?${new URLSearchParams({ id })}`, REFRESH_MS);
  const isAbout = (item: { readonly node?: string }): boolean => item.node === name;
  const paths = body?.paths.toSorted((a, b) => compareNames(a.peer, b.peer)) ?? [];
  const drops = Object.entries(body?.drops ?? {}).filter(([, count]) => count > 0);
  const empty = (text: string) => (body ? text : 'No report from this node.');
  return (
    <>
      <PageTitle kind="Node" title={name}>
        <span class="status">
          <Icon name={NODE_ICONS[node.state]} /> {[node.state, node.reason ?? []].flat().join(': ')}
        </span>
        <a href={hrefOf({ page: 'flows', q: `node:${id}` })}>Flows of this node</a>
      </PageTitle>
      <OwnFindings findings={state.health.findings.filter(isAbout)} />
      {error && <Notice>{error}</Notice>}
      <NodeFacts state={state} node={node} packetPath={body?.packetPath} />
      <UsageCharts usage={new Map(state.usage.nodes).get(id)} />
      <TasksPanel
        tasks={state.tasks.filter(({ nodeId }) => nodeId === id)}
        state={state}
        without="Node"
      />
      <div class="columns">
        <Panel title="Paths" note="to other nodes">
          <DataTable
            label="Paths"
            empty={empty('This node has no peers.')}
            columns={PATH_COLUMNS}
            rows={paths}
            keyOf={({ peer }) => peer}
          />
        </Panel>
        <Panel title="Dropped packets" note="since the agent started">
          <DataTable
            label="Dropped packets"
            empty={empty('This node has dropped no packets.')}
            columns={DROP_COLUMNS}
            rows={drops}
            keyOf={([reason]) => reason}
          />
        </Panel>
      </div>
      <EventsPanel events={state.events.filter(isAbout)} />
    </>
  );
}

function NodeFacts({ state, node, packetPath }: NodeProps): VNode {
  const { id, load } = node;
  const volumes = state.services
    .flatMap(({ details }) => details?.volumes ?? [])
    .filter(({ nodes }) => nodes.includes(node.name));
  const stacks = state.services
    .filter(({ name }) => state.tasks.some((task) => task.service === name && task.nodeId === id))
    .flatMap(({ stack }) => stack ?? []);
  const floating = state.floatingAddresses.filter(({ nodeId }) => nodeId === id);
  return (
    <Facts
      facts={{
        Address: node.address,
        'Floating addresses': floating.map(({ address }) => address).join(', '),
        Role: node.role,
        Availability: node.availability,
        ...(load && loadTexts(load)),
        Stacks: [...new Set(stacks)].join(', '),
        Volumes: [...new Set(volumes.map(({ name }) => name))].join(', '),
        'Packet path': packetPath,
        Version: node.version,
        'Last report': node.reportedAtMs && <Ago atMs={node.reportedAtMs} />,
        ID: id,
      }}
    />
  );
}
