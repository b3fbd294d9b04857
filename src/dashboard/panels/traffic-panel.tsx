import type { VNode } from 'preact';
import { useCallback, useState } from 'preact/hooks';
import { compareNames } from '../../core/natural-order.ts';
import { countOf } from '../../core/phrases.ts';
import type { DashboardState, ServiceRow } from '../../protocol/dashboard-types.ts';
import { readSetting, writeSetting } from '../data/stored-settings.ts';
import { ServiceMap } from '../map/service-map.tsx';
import { Command, Empty, Panel, ServiceLink } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';
import { useIsNarrow } from '../widgets/narrow-screen.ts';
import { EdgeTable, RefusalList } from './traffic-tables.tsx';

/** Maximum number of arrows on a map. More arrows are unreadable, and take long to arrange. */
const MAP_LINKS_MAX = 250;
const FORMS = ['Map', 'Table'] as const;

type Traffic = Pick<DashboardState, 'edges' | 'refusals' | 'services'>;

/** Shows the traffic between services as a map or as a table, and lists refused traffic. */
export function TrafficPanel({ edges, refusals, services }: Traffic): VNode {
  const [choice, setChoice] = useState(readSetting('traffic'));
  const [hasFailed, setFailed] = useState(false);
  const onFailure = useCallback(() => setFailed(true), []);
  const isNarrow = useIsNarrow();
  const links = edges.length + refusals.length;
  const canMap = !hasFailed && links <= MAP_LINKS_MAX;
  const form = canMap ? (choice ?? (isNarrow ? 'Table' : 'Map')) : 'Table';
  const choose = (name: string) => () => {
    setChoice(name);
    writeSetting('traffic', name);
  };
  const tools = canMap && links > 0 && (
    <span class="switch">
      {FORMS.map((name) => (
        <button key={name} type="button" aria-pressed={form === name} onClick={choose(name)}>
          {name}
        </button>
      ))}
    </span>
  );
  const note = `${countOf(services.length, 'service')}, last minute${form === 'Map' && links > 0 ? ' · rates count new flows' : ''}`;
  return (
    <Panel title="Traffic" class="traffic" note={note} tools={tools}>
      {links === 0 && <NoTraffic hasServices={services.length > 0} />}
      {links > 0 && form === 'Map' && <ServiceMap {...{ edges, refusals, services, onFailure }} />}
      {links > 0 && form !== 'Map' && <EdgeTable label="Accepted traffic" edges={edges} />}
      <RefusalList refusals={refusals} />
      <QuietServices services={quietServices({ edges, refusals, services })} />
    </Panel>
  );
}

function NoTraffic({ hasServices }: { readonly hasServices: boolean }): VNode {
  return hasServices ? (
    <Empty>No traffic in the last minute. An arrow appears when a task opens a connection.</Empty>
  ) : (
    <Empty>
      No services yet. Their traffic will appear here.
      <Command text="weft service create --help" />
    </Empty>
  );
}

function quietServices({ edges, refusals, services }: Traffic): ServiceRow[] {
  const parties = [...edges, ...refusals].flatMap(({ from, to }) => [from, to]);
  const active = new Set(parties.filter(({ kind }) => kind === 'service').map(({ name }) => name));
  return services
    .filter(({ name }) => !active.has(name))
    .sort((a, b) => compareNames(a.name, b.name));
}

function QuietServices({ services }: { readonly services: readonly ServiceRow[] }): VNode | null {
  if (services.length === 0) return null;
  return (
    <footer class="chips">
      <span class="quiet">Without traffic</span>
      {services.map(({ name, running, desired }) => (
        <span key={name} class="chip">
          {running < (desired ?? 0) && <Icon name="warning" label="too few replicas" />}
          <ServiceLink name={name} />
          <small class="quiet">{desired === undefined ? running : `${running}/${desired}`}</small>
        </span>
      ))}
    </footer>
  );
}
