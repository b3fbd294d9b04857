// Lists the flow records that match terms.
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { countOf } from '../../../../core/phrases.ts';
import type { FlowSearch } from '../../../../protocol/dashboard-types.ts';
import type { FlowParty, RecordedFlow } from '../../../../protocol/messages/flow-record.ts';
import { isFailure } from '../../../../protocol/messages/recorded-flow.ts';
import { formatBytes, formatMs, formatTime } from '../data/figures.ts';
import { useAnswer } from '../data/live-cluster.ts';
import { hrefOf } from '../data/page-routes.ts';
import { describeReason } from '../data/traffic-text.ts';
import { type Column, DataTable, numberColumn } from '../widgets/data-table.tsx';
import { Empty, NodeLink, Notice, Panel, Warning } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

const FOLLOW_MS = 2_000;

function portOf({ protocol, destination: { port } }: RecordedFlow): string {
  return port === undefined ? protocol : `${port}/${protocol}`;
}

function Side({ party }: { readonly party: FlowParty }): VNode {
  const { service, task, name, address } = party;
  return (
    <>
      <a
        class="name"
        title={task ?? name}
        href={hrefOf(
          service ? { page: 'service', name: service } : { page: 'flows', q: `with:${address}` },
        )}
      >
        {task ?? name}
      </a>{' '}
      <small class="quiet">{address}</small>
    </>
  );
}

function Result({ flow }: { readonly flow: RecordedFlow }): VNode {
  const { verdict, end, trialRule, source, destination } = flow;
  const href = hrefOf({
    page: 'refused',
    from: source.name,
    to: destination.name,
    port: portOf(flow),
  });
  if (verdict === 'refused' || trialRule !== undefined) {
    return (
      <a href={href} class={verdict === 'refused' ? 'refused' : 'trial'}>
        <Icon name="refused" />{' '}
        {verdict === 'refused' ? `refused: ${describeReason(flow)}` : `on trial: ${trialRule}`}
      </a>
    );
  }
  return isFailure(end) ? <Warning>{end}</Warning> : <span>{end}</span>;
}

const COLUMNS: readonly Column<RecordedFlow>[] = [
  { title: 'Time', value: ({ time }) => time, cell: ({ time }) => formatTime(Date.parse(time)) },
  {
    title: 'From',
    kind: 'key',
    value: ({ source }) => source.task ?? source.name,
    cell: ({ source }) => <Side party={source} />,
  },
  {
    title: 'To',
    kind: 'key',
    value: ({ destination }) => destination.task ?? destination.name,
    cell: ({ destination }) => <Side party={destination} />,
  },
  { title: 'Port', value: portOf },
  {
    title: 'Result',
    kind: 'prose',
    value: ({ end, verdict }) => end ?? verdict,
    cell: (flow) => <Result flow={flow} />,
  },
  numberColumn('Sent', (flow) => flow.sentBytes, formatBytes),
  numberColumn('Received', (flow) => flow.receivedBytes, formatBytes),
  numberColumn('Connect', (flow) => flow.connectMs, formatMs),
  {
    title: 'Duration',
    kind: 'number',
    value: (flow) => flow.durationMs,
    cell: (flow) => (flow.verdict === 'refused' ? undefined : formatMs(flow.durationMs)),
  },
  {
    title: 'Node',
    value: ({ node }) => node,
    cell: ({ node, nodeId }) => <NodeLink name={node} id={nodeId} />,
  },
];

/** Searches the whole cluster. The rows stay in place unless the user follows new flows. */
export function FlowsPanel(props: { readonly title: string; readonly terms: string }): VNode {
  const { title, terms } = props;
  const [isFollowing, setFollowing] = useState(false);
  const [round, setRound] = useState(0);
  const path = `flows?${new URLSearchParams({ q: terms })}`;
  const { body, error } = useAnswer<FlowSearch>(path, isFollowing ? FOLLOW_MS : undefined, round);
  const tools = (
    <>
      <button type="button" onClick={() => setRound(round + 1)}>
        Refresh
      </button>
      <button type="button" aria-pressed={isFollowing} onClick={() => setFollowing(!isFollowing)}>
        Follow
      </button>
    </>
  );
  const note = body && `${body.hasMore ? 'newest ' : ''}${countOf(body.flows.length, 'record')}`;
  return (
    <Panel title={title} class="flows" note={note} tools={tools}>
      {error && <Notice>{error}</Notice>}
      {body?.missing.map(({ node, reason }) => (
        <Notice key={node}>{reason}</Notice>
      ))}
      {!body && !error && <Empty>Asking the nodes…</Empty>}
      {body && (
        <DataTable
          label="Flow records"
          empty="No recent flow matches."
          columns={COLUMNS}
          rows={body.flows}
          keyOf={({ id }) => id}
          attributesOf={({ verdict }) => ({ 'data-flow': verdict })}
        />
      )}
    </Panel>
  );
}
