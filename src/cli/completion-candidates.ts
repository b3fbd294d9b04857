import type { Argument, Option } from 'commander';
import type { WeftCommand } from './common/command.ts';
import { isBoolean, SuggestingOption, type Word } from './common/flag-words.ts';

/** Kinds of objects whose names the agent knows. */
const OBJECT_KINDS = [
  'service',
  'task',
  'node',
  'network',
  'stack',
  'secret',
  'config',
  'address',
  'pool',
] as const;
export type ObjectKind = (typeof OBJECT_KINDS)[number];

/** Placeholders that stand for a service or a task. */
const PARTIES = /^(?:service\|task|source|destination|from|to|endpoint)$/;

/** Word that the shell may offer, with its description. */
type Candidate = readonly [word: string, description: string];

/** Completions of one word: a list of candidates, or paths that the shell lists itself. */
export type Completions = readonly Candidate[] | 'files' | 'directories';

/** Sources of completions besides the flags and arguments of the commands. */
export interface CompletionSources {
  /** Defines the flags and subcommands of a top-level command. */
  readonly load: (command: WeftCommand) => Promise<void>;
  /** Lists the names of objects. `host` is the value of `--host` in the completed line. */
  readonly names: (kind: ObjectKind, host: string | undefined) => Promise<readonly string[]>;
}

/**
 * Completes the last of `texts`, which are the words after `weft` up to the cursor. The placeholder
 * of a flag or argument, such as `<network>` or `<file>`, selects its completions.
 */
export async function complete(
  program: WeftCommand,
  texts: readonly string[],
  sources: CompletionSources,
): Promise<Completions> {
  const current = texts.at(-1) ?? '';
  let command = program;
  let before = texts.slice(texts[0] === 'help' ? 1 : 0, -1);
  const host = program.readWords(before).findLast((word) => word.kind === 'flag')?.value;
  while (command.commands.length > 0) {
    const [name, ...rest] = argumentsOf(command.readWords(before));
    if (name === undefined) break;
    const next = command.commands.find((one) => [one.name(), ...one.aliases()].includes(name));
    if (next === undefined) return [];
    if (command === program) await sources.load(next as WeftCommand);
    [command, before] = [next as WeftCommand, rest];
  }
  const found = await completeIn(command, before, current, (kind) => sources.names(kind, host));
  return typeof found === 'string' ? found : found.filter(([word]) => word.startsWith(current));
}

type Names = (kind: ObjectKind) => Promise<readonly string[]>;

async function completeIn(
  command: WeftCommand,
  before: readonly string[],
  current: string,
  names: Names,
): Promise<Completions> {
  const help = command.createHelp();
  const words = command.readWords([...before, current]);
  const last = words.at(-1);
  if (last?.kind === 'flag' && last.value !== undefined) {
    const attachedTo = current.slice(0, current.length - last.value.length);
    const found = await valuesOf(last.option, last.value, names);
    return typeof found === 'string' ? found : found.map(([word]) => [attachedTo + word, '']);
  }
  // A lone `-` is an argument, so test with a flag whether flags are allowed at this position.
  const allowsFlags = command.readWords([...before, '--']).at(-1)?.kind !== 'argument';
  if (current.startsWith('-') && allowsFlags) {
    return help.visibleOptions(command).map(({ long = '', description }) => [long, description]);
  }
  if (command.commands.length > 0) {
    return help.visibleCommands(command).map((one) => [one.name(), one.description()]);
  }
  const given = argumentsOf(words.slice(0, -1));
  const declared = command.registeredArguments;
  const argument = declared[given.length] ?? declared.find(({ variadic }) => variadic);
  const found = argument === undefined ? [] : await valuesOf(argument, current, names);
  return typeof found === 'string' ? found : found.filter(([word]) => !given.includes(word));
}

function argumentsOf(words: readonly Word[]): string[] {
  return words.flatMap((word) => (word.kind === 'argument' ? [word.text] : []));
}

async function valuesOf(
  target: Option | Argument,
  typed: string,
  names: Names,
): Promise<Completions> {
  const plain = (words: readonly string[]) => words.map((word) => [word, ''] as const);
  if (target instanceof SuggestingOption) return plain(target.suggestions);
  if (target.argChoices !== undefined) return plain(target.argChoices);
  if ('flags' in target && isBoolean(target)) return plain(['true', 'false']);
  const placeholder = 'flags' in target ? target.flags.replace(/^[^<[]*.|.$/g, '') : target.name();
  // Slots would crowd the list of services, so they appear after the dot.
  if (PARTIES.test(placeholder))
    return plain(await names(typed.includes('.') ? 'task' : 'service'));
  const [, noun, equals = ''] = /^([^|=]*)(=)?/.exec(placeholder) ?? [];
  if (noun === 'file' || noun === 'path') return 'files';
  if (noun === 'directory') return 'directories';
  const kind = OBJECT_KINDS.find((one) => one === noun);
  return kind === undefined ? [] : plain((await names(kind)).map((name) => name + equals));
}
