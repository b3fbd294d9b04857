// Searches flows, services and nodes by the terms of `weft flows`.
import type { VNode } from 'preact';
import { useEffect, useId, useRef, useState } from 'preact/hooks';
import type { DashboardState } from '../../../../protocol/dashboard-types.ts';
import { type FlowTerms, parseFlowTerms } from '../../../../protocol/messages/flow-terms.ts';
import { hrefOf } from '../data/page-routes.ts';
import { FlowsPanel } from '../panels/flows-panel.tsx';
import { NodeLink, Notice, PageTitle, ServiceLink } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

/** Maximum number of services, and of nodes, that a search suggests. */
const MATCHES_MAX = 20;
const EXAMPLES = {
  'web  db.1  10.0.1.0/24': 'either side of a flow',
  'from:web  to:db,cache': 'the client, the server',
  'port:5432  protocol:udp': 'the destination port, the protocol',
  'node:NAME  network:NAME': 'the place',
  'refused  failed  trial': 'the outcome',
  'end:rejected  rule:NAME  since:5m': 'the end, the rule, the age',
};

function tryTerms(text: string): { readonly terms?: FlowTerms; readonly error?: string } {
  try {
    return { terms: parseFlowTerms(text) };
  } catch (error) {
    if (error instanceof RangeError) return { error: error.message };
    throw error;
  }
}

/** Shows the field for terms. The key `/` moves the focus into the field. */
export function SearchField({ current }: { readonly current: string }): VNode {
  const input = useRef<HTMLInputElement>(null);
  const [text, setText] = useState(current);
  const [error, setError] = useState<string>();
  const helpId = useId();
  useEffect(() => setText(current), [current]);
  useEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      if (event.key !== '/' || event.target instanceof HTMLInputElement) return;
      event.preventDefault();
      input.current?.focus();
      input.current?.select();
    };
    addEventListener('keydown', onKey);
    return () => removeEventListener('keydown', onKey);
  }, []);
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    const { error: problem } = tryTerms(text);
    setError(problem);
    if (problem === undefined) location.hash = hrefOf({ page: 'flows', q: text.trim() });
  };
  return (
    <search>
      <form onSubmit={onSubmit}>
        <Icon name="search" />
        <input
          ref={input}
          type="search"
          value={text}
          aria-label="Search flows"
          aria-describedby={helpId}
          aria-invalid={error !== undefined}
          placeholder="Search, such as from:web to:db refused"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          onKeyDown={(event) => event.key === 'Escape' && event.currentTarget.blur()}
          onInput={(event) => {
            setText(event.currentTarget.value);
            setError(undefined);
          }}
        />
        <kbd>/</kbd>
        <TermHelp id={helpId} error={error} />
      </form>
    </search>
  );
}

function TermHelp({
  id,
  error,
}: {
  readonly id: string;
  readonly error: string | undefined;
}): VNode {
  return (
    <div class="term-help" id={id}>
      <div role="alert">{error && <Notice>{error}</Notice>}</div>
      <dl>
        {Object.entries(EXAMPLES).map(([terms, meaning]) => (
          <div key={terms}>
            <dt>{terms}</dt>
            <dd>{meaning}</dd>
          </div>
        ))}
      </dl>
    </div>
  );
}

/** Shows the flows that match `text`, and the services and nodes whose names contain a word. */
export function SearchPage({
  state,
  text,
}: {
  readonly state: DashboardState;
  readonly text: string;
}): VNode {
  const { terms, error } = tryTerms(text);
  const words = [terms?.with, terms?.from, terms?.to, terms?.node].flatMap(
    (values) => values ?? [],
  );
  const isMatch = ({ name, id }: { readonly name: string; readonly id?: string }): boolean =>
    words.some((word) => name.includes(word) || word === id);
  const services = state.services.filter(isMatch).slice(0, MATCHES_MAX);
  const nodes = state.nodes.filter(isMatch).slice(0, MATCHES_MAX);
  return (
    <>
      <PageTitle kind="Search" title={text || 'All flows'} />
      {services.length + nodes.length > 0 && (
        <p class="chips">
          {services.length > 0 && <span class="quiet">Services</span>}
          {services.map(({ name }) => (
            <span key={name} class="chip">
              <ServiceLink name={name} />
            </span>
          ))}
          {nodes.length > 0 && <span class="quiet">Nodes</span>}
          {nodes.map(({ name, id }) => (
            <span key={id} class="chip">
              <NodeLink name={name} id={id} />
            </span>
          ))}
        </p>
      )}
      {error === undefined ? <FlowsPanel title="Flows" terms={text} /> : <Notice>{error}</Notice>}
    </>
  );
}
