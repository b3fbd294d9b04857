import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { Health, HealthFinding } from '../../../../protocol/dashboard-types.ts';
import { withKeys } from '../data/list-keys.ts';
import { useCluster } from '../data/live-cluster.ts';
import { Command } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';
import { LinkedText } from '../widgets/linked-text.tsx';

/** Number of findings that a long list shows at first, so that the other panels keep their room. */
const FIRST_FINDINGS = 3;

/** Shows the cluster's health. Shows nothing without a connection, because it may have changed. */
export function HealthPanel({ health }: { readonly health: Health }): VNode | null {
  const [isOpen, setOpen] = useState(false);
  if (useCluster().connection.value.state === 'lost') return null;
  const { level, summary, findings } = health;
  const isLong = findings.length > FIRST_FINDINGS + 1;
  return (
    <section class={`banner ${level}`} aria-label="Health" data-health={level}>
      <header>
        <Icon name={level} label={level} />
        <h2 aria-live="polite">{summary}</h2>
        {isLong && (
          <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            {isOpen ? 'Show fewer' : `Show all ${findings.length}`}
          </button>
        )}
      </header>
      <Findings findings={isOpen || !isLong ? findings : findings.slice(0, FIRST_FINDINGS)} />
    </section>
  );
}

/** Shows the findings about one service or node. */
export function OwnFindings({
  findings,
}: {
  readonly findings: readonly HealthFinding[];
}): VNode | null {
  const [first] = findings;
  if (first === undefined) return null;
  return (
    <section class={`banner ${first.severity}`} aria-label="Findings">
      <Findings findings={findings} />
    </section>
  );
}

function Findings({ findings }: { readonly findings: readonly HealthFinding[] }): VNode | null {
  if (findings.length === 0) return null;
  // The text is no key, because its figures change. The focus stays on a finding's button.
  const keyed = withKeys(findings, ({ node, service, command }) => [node, service, command]);
  return (
    <ul class="findings">
      {keyed.map(([key, finding]) => (
        <li key={key} data-fault={finding.severity}>
          <Icon name={finding.severity} label={finding.severity} />
          <p>
            <LinkedText {...finding} />
          </p>
          {finding.command && <Command text={finding.command} />}
        </li>
      ))}
    </ul>
  );
}
