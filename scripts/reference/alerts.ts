import { readFileSync } from 'node:fs';
import { parse } from 'yaml';
import { code, prose, table } from './markdown.ts';

const RULES = new URL('../../deploy/monitoring/alerts.yml', import.meta.url);

interface Alert {
  readonly alert: string;
  readonly for?: string;
  readonly labels: { readonly severity: string };
  readonly annotations: { readonly description: string; readonly runbook: string };
}

interface Group {
  readonly name: string;
  readonly rules: readonly (Alert | { readonly record: string })[];
}

/** Returns a table of alerts for each group of Prometheus rules. */
export function generate(): string {
  const { groups }: { groups: readonly Group[] } = parse(readFileSync(RULES, 'utf8'));
  const sections = groups.map(({ name, rules }) => {
    const rows = rules.filter((rule) => 'alert' in rule).map(rowOf);
    return `## ${name}\n\n${table(['alert', 'severity', 'condition', 'for', 'remedy'], rows)}`;
  });
  return sections.join('\n\n');
}

function rowOf({ alert, labels, annotations, for: duration = '0m' }: Alert): string[] {
  const { description, runbook } = annotations;
  return [code(alert), labels.severity, cell(description), duration, cell(runbook)];
}

/** Formats an annotation. A template such as `{{ $labels.service }}` becomes `SERVICE`. */
function cell(annotation: string): string {
  return prose(
    annotation.replaceAll(/\{\{ \$labels\.(\w+) \}\}/g, (_, name) => name.toUpperCase()),
  );
}
