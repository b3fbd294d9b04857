import { escapeControls } from '../../../core/control-characters.ts';
import { compareNames } from '../../../core/natural-order.ts';
import type { DoctorCode } from '../../../protocol/doctor-codes.ts';
import type { DoctorFinding } from '../../../protocol/messages/doctor-messages.ts';

/** Maximum number of items that a sentence lists. */
const LISTED_MAX = 5;

export interface NamedNode {
  readonly name: string;
}

/** Finding before its nodes become names. */
export interface Draft<Node extends NamedNode = NamedNode>
  extends Omit<DoctorFinding, 'code' | 'nodes' | 'runOn'> {
  readonly code: DoctorCode;
  readonly nodes: readonly Node[];
  /** Nodes on which to run the command. Default: `nodes`. */
  readonly runOn?: readonly NamedNode[];
}

/** Problem of one host. The text continues the words "On HOST, ". */
export type HostProblem = Pick<Draft, 'severity' | 'code' | 'text' | 'command'>;

/** Lists words as in "a, b and c". Omits repetitions, and abbreviates a long list. */
export function listWords(all: readonly string[]): string {
  const words = [...new Set(all)];
  const hidden = words.length - LISTED_MAX;
  const shown = hidden > 1 ? [...words.slice(0, LISTED_MAX), `${hidden} more`] : words;
  return [shown.slice(0, -1).join(', '), shown.at(-1)].filter(Boolean).join(' and ');
}

export function listNames(nodes: readonly NamedNode[]): string {
  return listWords(namesOf(nodes));
}

/** Turns the problems of hosts into findings. Equal problems of several hosts become one finding. */
export function mergeProblems<Node extends NamedNode>(
  problems: readonly (HostProblem & { readonly node: Node })[],
): Draft<Node>[] {
  return groupsOf(problems, ({ text, command }) => `${text}\n${command}`).map((same) => {
    const nodes = same.map(({ node }) => node);
    const [{ severity, code, text, command }] = same;
    return { severity, code, nodes, text: `On ${listNames(nodes)}, ${text}.`, command };
  });
}

/** Groups items by a key. No group is empty. */
export function groupsOf<Item>(
  items: readonly Item[],
  keyOf: (item: Item) => unknown,
): [Item, ...Item[]][] {
  return [...Map.groupBy(items, keyOf).values()] as [Item, ...Item[]][];
}

/** Completes drafts, and puts the faults first. */
export function finish(drafts: readonly Draft[]): DoctorFinding[] {
  return drafts
    .map(({ severity, code, nodes, text, command, runOn = nodes }) => ({
      severity,
      code,
      nodes: namesOf(nodes),
      text: escapeControls(text),
      command,
      runOn: namesOf(runOn),
    }))
    .sort((a, b) => Number(a.severity === 'warning') - Number(b.severity === 'warning'));
}

function namesOf(nodes: readonly NamedNode[]): string[] {
  return [...new Set(nodes.map(({ name }) => name))].sort(compareNames);
}
