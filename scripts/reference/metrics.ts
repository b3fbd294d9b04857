import { agentMetrics } from '../../src/host/agent-metrics.ts';
import { table } from './markdown.ts';

/** Lists weft's own metrics by name, which groups them by subject. */
export function generate(): string {
  const unread = {} as never; // Only a scrape reads the sources.
  const rows = agentMetrics(unread, unread, unread)
    .declared.filter(({ name }) => name.startsWith('weft_'))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ name, labels, kind, help }) => [
      `\`${name}${labels.length > 0 ? `{${labels.join(',')}}` : ''}\``,
      kind,
      help,
    ]);
  return table(['metric', 'type', 'meaning'], rows);
}
