import { looksLikeSetting } from '../../protocol/options/access-labels.ts';
import type { Terminal } from '../common/terminal.ts';
import type { Pair } from '../common/values.ts';

/**
 * Warns about labels that look like settings of weft, on a kind of object that has no such setting.
 * Docker's API has no warnings for nodes, secrets and configs.
 */
export function warnAboutLabels(terminal: Terminal, kind: string, labels: readonly Pair[]): void {
  for (const [name] of labels.filter(([one]) => looksLikeSetting(one))) {
    terminal.writeError(`Warning: label ${name} is no setting of weft for a ${kind}\n`);
  }
}
