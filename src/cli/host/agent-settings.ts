import { type Command, InvalidArgumentError, type Option } from 'commander';
import type { AgentOptions } from '../../agent-options.ts';
import { nearestName } from '../../core/nearest-name.ts';
import { usageError } from '../common/cli-error.ts';
import { type ConfigFile, readConfigFile } from '../common/config-file.ts';
import type { ConfigEntry, ConfigValue } from '../common/config-syntax.ts';
import { isBoolean } from '../common/flag-words.ts';
import type { Terminal } from '../common/terminal.ts';
import { toAgentOptions } from './agent-flags.ts';

/** Flags of `weft agent` that have no meaning in the file. */
const FLAGS_ONLY: readonly string[] = ['config', 'check'];
/** Pattern of a line that is neither blank nor a comment. */
const ACTIVE_LINE = /^[ \t]*[^#\s]/m;
/** Patterns of the booleans of YAML 1.1, which Ansible and cloud-init write. */
const TRUE = /^(true|yes|on)$/i;
const FALSE = /^(false|no|off)$/i;
/** Pattern of a text with a second `name=` after a comma. */
const SEVERAL_PAIRS = /,\s*[^\s=,]+=/;

export interface EffectiveSettings {
  readonly options: AgentOptions;
  /** File and line, by camel-case flag name, of the values that come from the file. */
  readonly places: ReadonlyMap<string, string>;
}

/** Returns the flags of `weft agent` that are also settings of the configuration file. */
export function settingsOf(command: Command): readonly Option[] {
  return command.options.filter((option) => !FLAGS_ONLY.includes(option.name()));
}

/** Returns the form of a setting's value. A setting of `pairs` takes a list or a map. */
export function formOf(option: Option): 'boolean' | 'text' | 'list' | 'pairs' {
  if (isBoolean(option)) return 'boolean';
  if (!Array.isArray(option.defaultValue)) return 'text';
  return option.flags.includes('=') ? 'pairs' : 'list';
}

/**
 * Gives each flag that the command line omits its value from the configuration file. Then validates
 * all values.
 *
 * @param command - `weft agent`, after the command line has been parsed.
 * @throws {CliError} with one line per invalid setting or flag
 */
export async function applySettings(
  command: Command,
  terminal: Terminal,
): Promise<EffectiveSettings> {
  const settings = settingsOf(command);
  const places = new Map<string, string>(); // The map is BOUNDED by the command's flags.
  const problems: string[] = [];
  const file = await readConfigFile(terminal, command.getOptionValue('config'));
  for (const { name, value, place } of await entriesOf(file)) {
    try {
      const option = findSetting(settings, name);
      const parsed = parseSetting(option, value);
      const ambiguity = ambiguityOf(option, value);
      // A host whose file a released agent accepted must still start.
      if (ambiguity && command.getOptionValue('check') === true)
        throw new InvalidArgumentError(ambiguity);
      if (ambiguity)
        terminal.writeError(`Warning: ${place}: ${name} has one value: ${ambiguity}\n`);
      const key = option.attributeName();
      if (command.getOptionValueSource(key) === 'cli') continue;
      command.setOptionValueWithSource(key, parsed, 'config');
      places.set(key, place);
    } catch (error) {
      if (!(error instanceof InvalidArgumentError)) throw error;
      const given = value.kind === 'text' ? ` ${JSON.stringify(value.text)}` : '';
      problems.push(`${place}: Cannot use ${name}${given}: ${error.message}`);
    }
  }
  if (problems.length > 0) throw usageError(problems.join('\n'));
  return { options: toAgentOptions(command.opts(), places), places };
}

/** Parses the file. A file of comments does not load the YAML parser, which would delay the start. */
async function entriesOf(file: ConfigFile | undefined): Promise<readonly ConfigEntry[]> {
  if (file === undefined || !ACTIVE_LINE.test(file.text)) return [];
  return (await import('../common/config-syntax.ts')).parseConfig(file);
}

function findSetting(settings: readonly Option[], name: string): Option {
  const option = settings.find((setting) => setting.name() === name);
  if (option !== undefined) return option;
  const names = settings.map((setting) => setting.name());
  const near = nearestName(name.toLowerCase(), names);
  const advice = near === undefined ? 'expected the name of a flag' : `did you mean ${near}?`;
  throw new InvalidArgumentError(
    FLAGS_ONLY.includes(name)
      ? `expected --${name} on the command line`
      : `there is no such setting, ${advice}`,
  );
}

/** Converts a setting to the value that the same words would give on the command line. */
function parseSetting(option: Option, value: ConfigValue): unknown {
  const form = formOf(option);
  if (form === 'boolean') {
    const text = value.kind === 'text' ? value.text : '';
    if (TRUE.test(text) || FALSE.test(text)) return TRUE.test(text);
    throw new InvalidArgumentError('expected true or false');
  }
  const words =
    form === 'text' ? [switchWord(option, textOf(value))] : wordsOf(value, form === 'pairs');
  return words.reduce<unknown>((previous, word) => {
    try {
      return option.parseArg === undefined ? word : option.parseArg(word, previous);
    } catch (error) {
      const isItem = error instanceof InvalidArgumentError && value.kind !== 'text';
      if (isItem) error.message += `, not ${JSON.stringify(word)}`;
      throw error;
    }
  }, option.defaultValue);
}

/** Returns both readings of a text that may stand for several pairs. */
function ambiguityOf(option: Option, value: ConfigValue): string | undefined {
  if (formOf(option) !== 'pairs' || value.kind !== 'text' || !SEVERAL_PAIRS.test(value.text))
    return;
  return `expected [${value.text}] for several values, or [${JSON.stringify(value.text)}] for one`;
}

/** Converts a boolean to `on` or `off`, if the flag takes that word. YAML 1.1 equates them. */
function switchWord({ flags }: Option, text: string): string {
  const word = TRUE.test(text) ? 'on' : FALSE.test(text) ? 'off' : text;
  return flags.split(/[<|>]/).includes(word) ? word : text;
}

function wordsOf(value: ConfigValue, allowsMap: boolean): readonly string[] {
  if (value.kind === 'empty') return [];
  if (value.kind === 'list') return value.items.map(textOf);
  if (value.kind !== 'map') return [textOf(value)];
  if (!allowsMap) throw new InvalidArgumentError('expected a list, not a map');
  return value.entries.map(([key, item]) => {
    const name = textOf(key);
    if (name.includes('=')) throw new InvalidArgumentError(`expected no "=" in the name ${name}`);
    if (item.kind === 'empty') throw new InvalidArgumentError(`expected a value or "" for ${name}`);
    return `${name}=${textOf(item)}`;
  });
}

function textOf(value: ConfigValue): string {
  if (value.kind === 'empty')
    throw new InvalidArgumentError('the value is empty, expected a value');
  if (value.kind !== 'text') {
    throw new InvalidArgumentError(
      'expected one value, not a list or map; put quotes around a value with brackets or colons',
    );
  }
  if (value.text.includes('\n')) throw new InvalidArgumentError('expected one line');
  return value.text;
}

/** Formats the effective settings as a configuration file. A comment names each value's source. */
export function formatSettings(command: Command, { places }: EffectiveSettings): string {
  const lines = settingsOf(command).map((option) => {
    const key = option.attributeName();
    const value: unknown = command.getOptionValue(key) ?? (isBoolean(option) ? false : undefined);
    if (value === undefined) return `# ${option.name()} is not set\n`;
    const words = Array.isArray(value) ? value.map((item) => [item].flat().join('=')) : value;
    const source = command.getOptionValueSource(key) === 'cli' ? 'flag' : 'default';
    return `${option.name()}: ${JSON.stringify(words)} # ${places.get(key) ?? source}\n`;
  });
  return lines.join('');
}
