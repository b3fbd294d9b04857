import type { VNode } from 'preact';
import { useMemo } from 'preact/hooks';
import type { DashboardState } from '../../../../protocol/dashboard-types.ts';
import { EventsPanel } from '../panels/events-panel.tsx';
import { HealthPanel } from '../panels/health-panel.tsx';
import { NodesPanel } from '../panels/nodes-panel.tsx';
import { ServicesPanel } from '../panels/services-panel.tsx';
import { TrafficPanel } from '../panels/traffic-panel.tsx';

/** Maximum number of nodes that leave room for the events in their column. */
const FEW_NODES_MAX = 10;

/** Shows the cluster's health, its services or their traffic, its nodes and its changes on one screen. */
export function OverviewPage({
  state,
  view,
}: {
  readonly state: DashboardState;
  readonly view: 'overview' | 'traffic';
}): VNode {
  const { health, nodes, tasks, edges, refusals, services, events, notes = [] } = state;
  const changes = useMemo(() => <EventsPanel events={events} />, [events]);
  return (
    <>
      <h1 class="unseen">Overview</h1>
      <HealthPanel health={health} />
      {notes.length > 0 && <p class="quiet">{notes.join(' ')}</p>}
      <div class={`overview ${nodes.length > FEW_NODES_MAX ? 'many-nodes' : ''}`}>
        {view === 'traffic' ? (
          <TrafficPanel edges={edges} refusals={refusals} services={services} />
        ) : (
          <ServicesPanel state={state} />
        )}
        <NodesPanel nodes={nodes} tasks={tasks} floating={state.floatingAddresses} />
        {changes}
      </div>
    </>
  );
}
