import type { VNode } from 'preact';
import type { DashboardState, Party, ServiceRow } from '../../protocol/dashboard-types.ts';
import { hrefOf } from '../data/page-routes.ts';
import { EventsPanel } from '../panels/events-panel.tsx';
import { OwnFindings } from '../panels/health-panel.tsx';
import { LogPanel } from '../panels/log-panel.tsx';
import { TasksPanel } from '../panels/tasks-panel.tsx';
import { EdgeTable, RefusalList } from '../panels/traffic-tables.tsx';
import { Command, Empty, Facts, PageTitle, Panel } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

export function ServicePage({
  state,
  name,
}: {
  readonly state: DashboardState;
  readonly name: string;
}): VNode {
  const service = state.services.find((one) => one.name === name);
  if (service === undefined) {
    return (
      <>
        <PageTitle kind="Service" title={name} />
        <Empty>
          The cluster has no service with this name. It may have been removed.
          <Command text="weft service ls" />
        </Empty>
      </>
    );
  }
  const isOwn = (party: Party): boolean => party.kind === 'service' && party.name === name;
  const isAbout = (item: { readonly service?: string }): boolean => item.service === name;
  const side = (title: string, end: 'from' | 'to', empty: string): VNode => {
    const edges = state.edges.filter((edge) => isOwn(edge[end]));
    const q = `${end}:${name}`;
    return (
      <Panel
        title={title}
        note="last minute"
        tools={<a href={hrefOf({ page: 'flows', q })}>Flows {end} this service</a>}
      >
        {edges.length === 0 ? (
          <Empty>{empty}</Empty>
        ) : (
          <EdgeTable label={title} edges={edges} without={end === 'to' ? 'To' : 'From'} />
        )}
        <RefusalList refusals={state.refusals.filter((refusal) => isOwn(refusal[end]))} />
      </Panel>
    );
  };
  return (
    <>
      <PageTitle kind="Service" title={name}>
        <Replicas service={service} />
      </PageTitle>
      <OwnFindings findings={state.health.findings.filter(isAbout)} />
      <Facts
        facts={{
          Networks: service.networks.join(', '),
          'Virtual addresses': service.vips.join(', '),
          'Published ports': service.ports.join(' · '),
          Rules:
            service.rules.length === 0
              ? 'none'
              : service.rules.map((rule) => <div key={rule}>{rule}</div>),
        }}
      />
      <div class="columns">
        {side('Callers', 'to', 'Nothing has connected to this service.')}
        {side('Callees', 'from', 'This service has connected to nothing.')}
        <TasksPanel tasks={state.tasks.filter(isAbout)} nodes={state.nodes} without="Service" />
        <EventsPanel events={state.events.filter(isAbout)} />
      </div>
      <LogPanel service={name} />
    </>
  );
}

function Replicas({ service: { running, desired } }: { readonly service: ServiceRow }): VNode {
  if (desired === undefined) return <span class="status">{running} running</span>;
  return (
    <span class="status">
      <Icon name={running >= desired ? 'ok' : running > 0 ? 'warning' : 'fault'} /> {running} of{' '}
      {desired} running
    </span>
  );
}
