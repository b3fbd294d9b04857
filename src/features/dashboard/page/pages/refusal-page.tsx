import type { VNode } from 'preact';
import type { DashboardState, RefusalExplanation } from '../../../../protocol/dashboard-types.ts';
import { formatCount } from '../data/figures.ts';
import { useAnswer } from '../data/live-cluster.ts';
import { describeReason } from '../data/traffic-text.ts';
import { FlowsPanel } from '../panels/flows-panel.tsx';
import {
  Ago,
  Command,
  Empty,
  Facts,
  Notice,
  PageTitle,
  Panel,
  PartyLink,
} from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

/** Interval between two checks of the rules, so that the page shows the effect of a change. */
const REFRESH_MS = 3_000;

interface RefusalProps {
  readonly state: DashboardState;
  readonly from: string;
  readonly to: string;
  /** Destination port, such as `5432/tcp`, or `icmp`. */
  readonly port: string;
}

/** Explains why flows were refused, and lists their records. */
export function RefusalPage({ state, from, to, port }: RefusalProps): VNode {
  const refusal = state.refusals
    .filter((one) => one.from.name === from && one.to.name === to)
    .sort((a, b) => +(b.port === port) - +(a.port === port) || b.lastAtMs - a.lastAtMs)[0];
  const [, number, protocol] = /^(?:(\d+)\/)?(tcp|udp|icmp)$/.exec(port) ?? [];
  const server = state.services.find(({ name }) => name === to);
  const terms = [
    `from:${from} to:${to}`,
    number && `port:${number}`,
    protocol && `protocol:${protocol}`,
    'refused trial',
  ];
  return (
    <>
      <PageTitle kind="Flow" title={`${from} → ${to} ${port}`}>
        {refusal ? (
          <strong class={`status ${refusal.isTrial ? 'trial' : 'refused'}`}>
            <Icon name="refused" />{' '}
            {refusal.isTrial ? 'Passed, but a rule on trial would refuse it' : 'Refused'}
          </strong>
        ) : (
          <span class="status">Not refused recently</span>
        )}
      </PageTitle>
      {refusal && (
        <Facts
          facts={{
            From: <PartyLink party={refusal.from} />,
            To: <PartyLink party={refusal.to} />,
            [refusal.rule ? 'Rule' : 'Reason']: describeReason(refusal),
            [`${to} allows`]: server?.allowed?.join(', '),
            Flows: formatCount(refusal.count),
            Last: <Ago atMs={refusal.lastAtMs} />,
          }}
        />
      )}
      <Explanation query={new URLSearchParams({ from, to, port }).toString()} />
      <FlowsPanel title="Records" terms={terms.filter(Boolean).join(' ')} />
    </>
  );
}

function Explanation({ query }: { readonly query: string }): VNode {
  const { body, error } = useAnswer<RefusalExplanation>(`refusal?${query}`, REFRESH_MS);
  return (
    <Panel title="Current rules" class="explanation">
      {error && <Notice>{error}</Notice>}
      {!body && !error && <Empty>Checking the rules…</Empty>}
      {body && (
        <div data-allowed={`${body.isAllowed}`}>
          {body.isAllowed && (
            <strong class="ok">
              <Icon name="ok" /> The rules allow this flow.
            </strong>
          )}
          {body.explanation.map((sentence) => (
            <p key={sentence}>{sentence}</p>
          ))}
          {body.composeEdit && <p>To allow the flow: {body.composeEdit}</p>}
          {body.command && (
            <p>
              To allow the flow: <Command text={body.command} />
            </p>
          )}
        </div>
      )}
    </Panel>
  );
}
