import type { Clock } from '../../../core/capabilities.ts';
import { listChanges } from '../../../core/list-changes.ts';
import { describeFault } from '../../../core/phrases.ts';
import type { MemberChange } from '../../../gossip/effects.ts';
import type { MemberView } from '../../../gossip/member.ts';
import { decodeTags, isWeftMeta } from '../../../gossip/member-tags.ts';
import type { Named } from '../../../node/common/find-named.ts';
import type { DashboardEvent } from '../../../protocol/messages/dashboard-messages.ts';
import type { EjectedBackend } from '../../../protocol/messages/ejection.ts';

/** Maximum number of events that the dashboard shows, and that each of its sources keeps. */
export const EVENTS_MAX = 20;

export type Change = Omit<DashboardEvent, 'atMs'>;

/** Describes a new state of a node. The journal and the leader use the same words. */
export function nodeChange(node: string, state: 'down' | 'back' | 'left'): Change {
  const text = state === 'left' ? `Node ${node} left the cluster` : `Node ${node} is ${state}`;
  return { severity: state === 'down' ? 'fault' : 'info', text, node };
}

export function serviceChange(service: string, verb: 'created' | 'removed'): Change {
  return { severity: 'info', text: `Service ${service} was ${verb}`, service };
}

/** Changes since the agent started, which give the dashboard a history without a manager. */
export class NodeJournal {
  readonly #clock: Pick<Clock, 'epochMs'>;
  /** Events, oldest first. The list is BOUNDED by {@link EVENTS_MAX}. */
  readonly #events: DashboardEvent[] = [];
  #session: 'never' | 'open' | 'lost' = 'never';

  constructor(clock: Pick<Clock, 'epochMs'>) {
    this.#clock = clock;
  }

  get events(): readonly DashboardEvent[] {
    return this.#events;
  }

  /** Records a change in gossip. Ignores joins, because every member joins a restarted agent. */
  memberChanged(
    change: MemberChange,
    { meta, address }: Pick<MemberView, 'meta' | 'address'>,
  ): void {
    if (change !== 'failed' && change !== 'returned' && change !== 'left') return;
    if (!isWeftMeta(meta)) return;
    const state = ({ failed: 'down', returned: 'back', left: 'left' } as const)[change];
    this.#add(nodeChange(decodeTags(meta).get('hostname') ?? address, state));
  }

  /** Records the loss of the session with the leader, and the next session after a loss. */
  sessionChanged(isOpen: boolean): void {
    if (isOpen && this.#session === 'lost') {
      this.#add({ severity: 'info', text: 'This node reached the leader again' });
    } else if (!isOpen && this.#session === 'open') {
      this.#add({ severity: 'warning', text: 'This node lost its session with the leader' });
    }
    if (isOpen || this.#session === 'open') this.#session = isOpen ? 'open' : 'lost';
  }

  /** @param before - Undefined for the node's first assignments, whose services are not new. */
  servicesChanged(before: readonly Named[] | undefined, after: readonly Named[]): void {
    if (before === undefined) return;
    const { removed, added } = listChanges(before, after);
    const gone = new Map(removed.map(({ id, name }) => [id, name]));
    const created = added.filter(({ id }) => !gone.delete(id));
    for (const name of gone.values()) this.#add(serviceChange(name, 'removed'));
    for (const { name } of created) this.#add(serviceChange(name, 'created'));
  }

  ejectionChanged({ service, task, ejection }: EjectedBackend, isEjected: boolean): void {
    const text = isEjected
      ? `Task ${task} was ejected: ${describeFault(ejection)}`
      : `The ejection of task ${task} ended`;
    this.#add({ severity: isEjected ? 'warning' : 'info', text, service });
  }

  #add(change: Change): void {
    if (this.#events.push({ atMs: this.#clock.epochMs(), ...change }) > EVENTS_MAX) {
      this.#events.shift();
    }
  }
}
