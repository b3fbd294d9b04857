import type { VNode } from 'preact';
import { capitalize, countOf, percentOf } from '../../../../core/phrases.ts';
import { shellCommand } from '../../../../core/shell-words.ts';
import type { ServiceRow } from '../../../../protocol/dashboard-types.ts';
import { shortImage } from '../data/service-text.ts';
import { Command, Panel } from '../widgets/elements.tsx';

/** Shows a canary or an update that has not completed, or the reason for the last rollback. */
export function UpdatePanel({ service }: { readonly service: ServiceRow }): VNode | null {
  const { name, update = 'completed', updated, desired = 0, canary, details } = service;
  if (update === 'completed') return null;
  // The commands below replace the advice at the end of a canary's status.
  const message = details?.updateMessage?.replace(/; roll back, or continue .*/, '');
  const command = (flag: string) => (
    <Command text={shellCommand(['weft', 'service', 'update', flag, name])} />
  );
  if (canary === undefined) {
    const note = updated !== undefined && `${updated} of ${countOf(desired, 'task')} done`;
    return (
      <Panel
        title={update.startsWith('rollback') ? 'Rollback' : 'Update'}
        class="update"
        note={note}
      >
        {note && <progress aria-label={note} value={updated} max={desired} />}
        <p>{capitalize(message ?? update.replace('_', ' '))}</p>
      </Panel>
    );
  }
  const share = `${percentOf(canary.share)} of the connections`;
  return (
    <Panel
      title="Canary"
      class="update"
      note={details?.canaryImage && shortImage(details.canaryImage)}
    >
      <progress aria-label={share} value={canary.share} />
      <p>{capitalize(message ?? `${share}, ${countOf(canary.failures, 'task')} failed`)}</p>
      <p class="chips">
        {command('--continue')}
        {command('--rollback')}
      </p>
    </Panel>
  );
}
