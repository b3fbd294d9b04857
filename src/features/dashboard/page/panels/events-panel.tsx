import type { VNode } from 'preact';
import type { DashboardEvent } from '../../../../protocol/messages/dashboard-messages.ts';
import { withKeys } from '../data/list-keys.ts';
import { Ago, Empty, Panel, Scroller } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';
import { LinkedText } from '../widgets/linked-text.tsx';

/** Lists events, the newest first. */
export function EventsPanel({ events }: { readonly events: readonly DashboardEvent[] }): VNode {
  return (
    <Panel title="Changes" class="events" note={events.length > 0 && 'newest first'}>
      {events.length === 0 ? (
        <Empty>No recent changes.</Empty>
      ) : (
        <Scroller label="Events">
          <ol>
            {withKeys(events, ({ atMs, text }) => [atMs, text]).map(([key, event]) => (
              <li key={key} data-event={event.severity}>
                <Ago atMs={event.atMs} />
                <Icon name={event.severity} label={event.severity} />
                <p>
                  <LinkedText {...event} />
                </p>
              </li>
            ))}
          </ol>
        </Scroller>
      )}
    </Panel>
  );
}
