import type { VNode } from 'preact';
import type { DashboardState, Party, ServiceRow } from '../../../../protocol/dashboard-types.ts';
import { useCluster } from '../data/live-cluster.ts';
import { hrefOf } from '../data/page-routes.ts';
import { floatingOf, shortImage, statusOf } from '../data/service-text.ts';
import { EventsPanel } from '../panels/events-panel.tsx';
import { OwnFindings } from '../panels/health-panel.tsx';
import { LogPanel } from '../panels/log-panel.tsx';
import { RoutesPanel } from '../panels/routes-panel.tsx';
import { TasksPanel } from '../panels/tasks-panel.tsx';
import { EdgeTable, RefusalList } from '../panels/traffic-tables.tsx';
import { UpdatePanel } from '../panels/update-panel.tsx';
import { UsageCharts } from '../widgets/charts.tsx';
import { Command, Empty, Facts, type PageProps, PageTitle, Panel } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

export function ServicePage({ state, name }: PageProps): VNode {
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
  const others = state.health.findings.filter(
    (one) => isAbout(one) && one.text !== service.finding?.text,
  );
  const side = (title: string, end: 'from' | 'to', empty: string): VNode => {
    const edges = state.edges.filter((edge) => isOwn(edge[end]));
    const q = `${end}:${name}`;
    return (
      <Panel
        title={title}
        note="last minute"
        tools={<a href={hrefOf({ page: 'flows', q })}>Flows {end} this service</a>}
      >
        <EdgeTable
          label={title}
          edges={edges}
          empty={empty}
          without={end === 'to' ? 'To' : 'From'}
        />
        <RefusalList refusals={state.refusals.filter((refusal) => isOwn(refusal[end]))} />
      </Panel>
    );
  };
  return (
    <>
      <PageTitle kind="Service" title={name}>
        <Status service={service} />
      </PageTitle>
      <OwnFindings findings={[service.finding ?? [], others].flat()} />
      <ServiceFacts state={state} service={service} />
      <UpdatePanel service={service} />
      <UsageCharts usage={new Map(state.usage.services).get(name)} />
      <RoutesPanel routes={state.routes.filter(isAbout)} />
      <TasksPanel tasks={state.tasks.filter(isAbout)} state={state} without="Service" />
      <LogPanel service={name} />
      <div class="columns">
        {side('Callers', 'to', 'Nothing has connected to this service.')}
        {side('Callees', 'from', 'This service has connected to nothing.')}
      </div>
      <EventsPanel events={state.events.filter(isAbout)} />
    </>
  );
}

function Status({ service }: { readonly service: ServiceRow }): VNode {
  const { running, desired, job } = service;
  const { tone, word, detail } = statusOf(service, useCluster().nowMs.value);
  const count = job
    ? `${job.completed} of ${job.total} completed`
    : `${[running, desired ?? []].flat().join(' of ')} running`;
  return (
    <span class="status">
      <Icon name={tone} /> {count}
      {(job || word !== 'running') && ` · ${word}`}
      {job && !service.finding && ` ${detail}`}
    </span>
  );
}

function ServiceFacts(props: {
  readonly state: DashboardState;
  readonly service: ServiceRow;
}): VNode {
  const { state, service } = props;
  const { image, volumes = [] } = service.details ?? {};
  const on = (nodes: readonly string[]) => (nodes.length === 0 ? '' : ` on ${nodes.join(', ')}`);
  const named = (nodeId?: string) =>
    state.nodes.flatMap(({ id, name }) => (id === nodeId ? name : []));
  const lines = (texts: readonly string[]) =>
    texts.length > 0 && texts.map((text) => <div key={text}>{text}</div>);
  const floating = floatingOf(service, state.floatingAddresses);
  return (
    <Facts
      facts={{
        Stack: service.stack,
        Image: image && <span title={image}>{shortImage(image)}</span>,
        Mode: service.mode?.replace('-', ' '),
        Networks: service.networks.join(', '),
        'Virtual addresses': service.vips.join(', '),
        'Published ports': service.ports.join(' · '),
        'Floating addresses': lines(
          floating.map(({ address, nodeId }) => address + on(named(nodeId))),
        ),
        Volumes: lines(volumes.map(({ name, nodes }) => name + on(nodes))),
        Rules: lines(service.rules) || 'none',
      }}
    />
  );
}
