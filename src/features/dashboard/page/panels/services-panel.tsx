import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import { compareNames } from '../../../../core/natural-order.ts';
import { countOf } from '../../../../core/phrases.ts';
import type { DashboardState, ServiceRow } from '../../../../protocol/dashboard-types.ts';
import { useCluster } from '../data/live-cluster.ts';
import { floatingOf, imageName, replicasText, statusOf } from '../data/service-text.ts';
import { usageColumns } from '../widgets/charts.tsx';
import { type Column, DataTable } from '../widgets/data-table.tsx';
import { Command, Panel, ServiceLink } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

/** Number of services from which the list has a filter. */
const FILTERED_SERVICES_MIN = 10;
const NO_SERVICES = (
  <>
    No services yet.
    <Command text="weft stack deploy --help" />
  </>
);

const isFailing = ({ finding }: ServiceRow): boolean => finding?.severity === 'fault';

/** Lists the services by stack. Failing services come first, so that nobody must scroll to them. */
export function ServicesPanel({ state }: { readonly state: DashboardState }): VNode {
  const { services } = state;
  const nowMs = useCluster().nowMs.value;
  const [filter, setFilter] = useState('');
  const stacks = Map.groupBy(services, ({ stack }) => stack);
  const stackCount = stacks.size - Number(stacks.has(undefined));
  const shown = services
    .filter(({ name, stack, details }) =>
      `${name} ${stack ?? ''} ${details?.image ?? ''}`.toLowerCase().includes(filter.toLowerCase()),
    )
    .sort(
      (a, b) =>
        +isFailing(b) - +isFailing(a) ||
        +!a.stack - +!b.stack ||
        compareNames(a.stack ?? '', b.stack ?? ''),
    );
  const headingOf = (service: ServiceRow) => {
    if (isFailing(service)) return { title: 'Failing' };
    const all = stacks.get(service.stack) ?? [];
    const failing = all.filter(isFailing).length;
    const note = `${countOf(all.length, 'service')}${failing > 0 ? `, ${failing} failing above` : ''}`;
    if (service.stack !== undefined) return { title: `Stack ${service.stack}`, note };
    return { title: stackCount > 0 ? 'Without a stack' : 'Others', note };
  };
  const tools = (services.length >= FILTERED_SERVICES_MIN || filter !== '') && (
    <input
      type="search"
      aria-label="Filter the services"
      placeholder="Name, stack or image"
      value={filter}
      onInput={(event) => setFilter(event.currentTarget.value)}
    />
  );
  const counts = `${countOf(services.length, 'service')}${stackCount > 0 ? `, ${countOf(stackCount, 'stack')}` : ''}`;
  const note = `${counts}${state.viewer.role === 'worker' ? ' · only a manager shows images and volumes' : ''}`;
  return (
    <Panel title="Services" class="services" note={services.length > 0 && note} tools={tools}>
      <DataTable
        label="Services"
        empty={services.length === 0 ? NO_SERVICES : 'No service matches the filter.'}
        columns={columnsOf(state, nowMs)}
        rows={shown}
        keyOf={({ name }) => name}
        {...((stackCount > 0 || services.some(isFailing)) && { headingOf })}
        attributesOf={(one) => ({
          'data-service': one.name,
          'data-tone': statusOf(one, nowMs).tone,
        })}
      />
    </Panel>
  );
}

function columnsOf(state: DashboardState, nowMs: number): Column<ServiceRow>[] {
  const usage = new Map(state.usage.services);
  const volumes: Column<ServiceRow> = {
    title: 'Volumes',
    value: ({ details }) => details?.volumes[0]?.name,
    cell: ({ details: { volumes: all = [] } = {} }) => {
      const nodes = new Set(all.flatMap((volume) => volume.nodes));
      const names = all.map(({ name }) => name).join(', ');
      return names === '' ? undefined : (
        <Lines first={names} second={nodes.size > 0 ? `on ${[...nodes].join(', ')}` : ''} />
      );
    },
  };
  return [
    {
      title: 'Service',
      kind: 'key',
      value: ({ name }) => name,
      cell: (one) => nameCell(one, nowMs),
    },
    {
      title: 'Replicas',
      value: ({ running }) => running,
      cell: (one) => (
        <Lines
          first={replicasText(one)}
          second={one.mode?.replace(/^replicated-?/, '').replace('-', ' ')}
        />
      ),
    },
    {
      title: 'Status',
      value: (one) => statusOf(one, nowMs).word,
      cell: (one) => {
        const { word, detail } = statusOf(one, nowMs);
        return <Lines first={word} second={detail} />;
      },
    },
    {
      title: 'Addresses',
      value: ({ ports, vips }) => ports[0] ?? vips[0],
      cell: (one) => {
        const floating = floatingOf(one, state.floatingAddresses).map(({ address }) => address);
        const ports = one.ports.map((port) => port.replace('/tcp', '')).join(' · ');
        const addresses = [...floating, ...one.vips].join(', ');
        return ports || addresses ? <Lines first={ports} second={addresses} /> : undefined;
      },
    },
    ...(state.services.some(({ details }) => details?.volumes.length) ? [volumes] : []),
    ...usageColumns(({ name }: ServiceRow) => usage.get(name)),
  ];
}

function nameCell(service: ServiceRow, nowMs: number): VNode {
  const { tone, word } = statusOf(service, nowMs);
  const { image, canaryImage = image } = service.details ?? {};
  const images = [...new Set([image ?? [], canaryImage ?? []].flat())];
  // The canary of the same repository needs only its tag.
  const text = images
    .map(imageName)
    .join(' → ')
    .replace(/^([^:]+:)(.* → )\1/, '$1$2');
  return (
    <span class="subject">
      <Icon name={tone} label={word} />
      <Lines first={<ServiceLink name={service.name} />} second={text} title={images.join(' → ')} />
    </span>
  );
}

/** Shows a value with a quieter one below it. Each is cut to one line. */
function Lines(props: {
  readonly first: ComponentChildren;
  readonly second: string | undefined;
  readonly title?: string;
}): VNode {
  const { first, second, title = second } = props;
  return (
    <span class="lines">
      {first && <span title={typeof first === 'string' ? first : undefined}>{first}</span>}
      {second && <small title={title}>{second}</small>}
    </span>
  );
}
