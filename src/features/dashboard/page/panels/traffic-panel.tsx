import type { VNode } from 'preact';
import { useCallback, useMemo, useState } from 'preact/hooks';
import type {
  DashboardState,
  Edge,
  Refusal,
  ServiceRow,
} from '../../../../protocol/dashboard-types.ts';
import { replicasText, stackColor, stacksOf } from '../data/service-text.ts';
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
export function TrafficPanel(all: Traffic): VNode {
  const stacks = stacksOf(all.services);
  const [chosen, setStack] = useState<string>();
  const stack = stacks.find((one) => one === chosen);
  const { edges, refusals, services } = useMemo(
    () => trafficOfStack(all, stack),
    [all.edges, all.refusals, all.services, stack],
  );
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
  const isMap = form === 'Map' && links > 0;
  const quiet = quietServices({ edges, refusals, services });
  const pinned = isMap ? quiet.filter(({ finding }) => finding?.severity === 'fault') : [];
  const note = `last minute${isMap ? ' · rates count new flows' : ''}`;
  return (
    <Panel title="Traffic" class="traffic" note={note} tools={tools}>
      {stacks.length > 0 && <StackFilter stacks={stacks} stack={stack} onChange={setStack} />}
      {links === 0 && <NoTraffic hasServices={services.length > 0} />}
      {isMap && (
        <ServiceMap
          key={stack}
          {...{ edges, refusals, onFailure }}
          services={all.services}
          pinned={pinned.map(({ name }) => name)}
        />
      )}
      {links > 0 && !isMap && (
        <EdgeTable label="Accepted traffic" edges={edges} empty="No accepted traffic." />
      )}
      <RefusalList refusals={refusals} />
      <QuietServices services={quiet.filter((one) => !pinned.includes(one))} />
    </Panel>
  );
}

/** Selects the services of a stack, and the traffic from and to them. */
function trafficOfStack(all: Traffic, stack: string | undefined): Traffic {
  if (stack === undefined) return all;
  const services = all.services.filter((one) => one.stack === stack);
  const names = new Set(services.map(({ name }) => name));
  const isOwn = ({ from, to }: Edge | Refusal): boolean =>
    [from, to].some(({ kind, name }) => kind === 'service' && names.has(name));
  return { services, edges: all.edges.filter(isOwn), refusals: all.refusals.filter(isOwn) };
}

/** Shows the color of each stack on the map. A pressed button hides the other stacks. */
function StackFilter(props: {
  readonly stacks: readonly string[];
  readonly stack: string | undefined;
  readonly onChange: (stack: string | undefined) => void;
}): VNode {
  const { stacks, stack, onChange } = props;
  return (
    <p class="chips stacks">
      {[undefined, ...stacks].map((one) => (
        <button
          key={one ?? ''}
          type="button"
          class="name"
          style={{ '--stack': stackColor(stacks, one) }}
          aria-pressed={one === stack}
          onClick={() => onChange(one)}
        >
          {one ?? 'All stacks'}
        </button>
      ))}
    </p>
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
  return services.filter(({ name }) => !active.has(name)).sort((a, b) => +!a.finding - +!b.finding);
}

function QuietServices({ services }: { readonly services: readonly ServiceRow[] }): VNode | null {
  if (services.length === 0) return null;
  return (
    <footer class="chips">
      <span class="quiet">Without traffic</span>
      {services.map((one) => (
        <span key={one.name} class="chip">
          {one.finding && <Icon name={one.finding.severity} label={one.finding.severity} />}
          <ServiceLink name={one.name} />
          <small class="quiet">{replicasText(one)}</small>
        </span>
      ))}
    </footer>
  );
}
