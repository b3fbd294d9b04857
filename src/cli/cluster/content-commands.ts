import { compareNames } from '../../core/natural-order.ts';
import { capitalize } from '../../core/phrases.ts';
import type { ContentKind } from '../../protocol/docker/docker-api.ts';
import { CERTIFICATE_OPTION } from '../../protocol/options/http-routes.ts';
import { refused } from '../common/cli-error.ts';
import { type Cli, forEachTarget, type WeftCommand } from '../common/command.ts';
import type { Content } from '../common/docker-types.ts';
import { filterOption, toFilters } from '../common/filters.ts';
import { choice, flag, type Parsed, repeatable, unsupported } from '../common/flags.ts';
import { readInputFile } from '../common/input-file.ts';
import { label, nonEmpty } from '../common/values.ts';
import {
  age,
  type Column,
  type FilteredListOptions,
  type InspectOptions,
  inspectEach,
  labelFields,
  listFormat,
  ONLY_IDS,
  PRETTY_FLAGS,
  printList,
  type Row,
} from '../output/output.ts';
import { prettyContent } from '../output/pretty-objects.ts';
import { warnAboutLabels } from './label-warnings.ts';

/** Limit of docker/cli `secret/create.go`. The agent's is lower, so users mostly see its error. */
const BYTES_MAX = 2 * 1_000 * 1_024;

/** Columns of `secret ls` and `config ls`, as in Docker. IDs are not truncated. */
const COLUMNS: Readonly<Record<ContentKind, readonly Column[]>> = {
  secret: [
    ['ID', 'ID'],
    ['NAME', 'Name'],
    ['DRIVER', 'Driver'],
    ['CREATED', 'CreatedAt'],
    ['UPDATED', 'UpdatedAt'],
  ],
  config: [
    ['ID', 'ID'],
    ['NAME', 'Name'],
    ['CREATED', 'CreatedAt'],
    ['UPDATED', 'UpdatedAt'],
  ],
};

const NOW_FLAG = flag(
  '--now',
  "Make the HTTP proxy stop serving the secret's certificate at once; also works for a secret that is already removed",
);

export function fillSecret(command: WeftCommand, cli: Cli): void {
  fill('secret', command, cli);
}

export function fillConfig(command: WeftCommand, cli: Cli): void {
  fill('config', command, cli);
}

function warnOn({ terminal }: Cli): (warning: string) => void {
  return (warning) => terminal.writeError(`Warning: ${warning}\n`);
}

function fill(kind: ContentKind, command: WeftCommand, cli: Cli): void {
  addCreateCommand(kind, command, cli);
  command
    .command('ls')
    .alias('list')
    .description(`List ${kind}s`)
    .addFlags(ONLY_IDS, listFormat(), filterOption(['id', 'label', 'name', 'names']))
    .action((options: FilteredListOptions) => listContents(kind, cli, options));
  command
    .command('inspect')
    .description(`Display detailed information on one or more ${kind}s`)
    .argument(`<${kind}...>`, 'Name or ID')
    .addFlags(PRETTY_FLAGS)
    .action((references: string[], options: InspectOptions) =>
      inspectEach(cli.terminal, references, options, {
        read: (reference) => cli.client().content(kind, reference),
        toPretty: (content) => prettyContent(kind, content),
      }),
    );
  command
    .command('rm')
    .alias('remove')
    .description(`Remove one or more ${kind}s`)
    .argument(`<${kind}...>`, 'Name or ID')
    .addFlags(kind === 'secret' ? [NOW_FLAG] : [])
    .action((references: string[], { now }: { readonly now?: boolean }) =>
      forEachTarget(references, async (reference) => {
        await cli.client().removeContent(kind, reference, warnOn(cli), now);
        cli.terminal.write(`${reference}\n`);
      }),
    );
}

function addCreateCommand(kind: ContentKind, command: WeftCommand, cli: Cli): void {
  const flags = [
    repeatable('-l, --label <name=value>', `Set a label on the ${kind}`, label),
    choice('--template-driver <driver>', `Expand the ${kind} as a template for each task`, [
      'golang',
    ]),
    ...(kind === 'secret'
      ? [unsupported('-d, --driver <driver>', 'weft has no secret drivers')]
      : []),
  ];
  command
    .command('create')
    .description(`Create a ${kind} from a file or standard input`)
    .argument('<name>', `Name of the ${kind}`, nonEmpty)
    .argument('<file>', 'File with the content, or "-" for standard input', nonEmpty)
    .addFlags(flags)
    .action(async (name: string, file: string, options: Parsed<typeof flags>) => {
      const data = await readContent(cli, file);
      const spec = {
        Name: name,
        Labels: Object.fromEntries(options.label),
        Data: data.toBase64(),
        ...(options.templateDriver ? { Templating: { Name: options.templateDriver } } : {}),
      };
      const { ID: id } = await cli.client().createContent(kind, spec, warnOn(cli));
      const isKnown = (name: string) => kind === 'secret' && name === CERTIFICATE_OPTION.label;
      warnAboutLabels(
        cli.terminal,
        kind,
        options.label.filter(([name]) => !isKnown(name)),
      );
      cli.terminal.write(`${id ?? ''}\n`);
    });
}

async function readContent({ terminal }: Cli, file: string): Promise<Uint8Array> {
  const data = await readInputFile(terminal, file, BYTES_MAX);
  if (data.length > 0) return data;
  throw refused(`Cannot use ${file === '-' ? 'standard input' : file}: it is empty`);
}

async function listContents(
  kind: ContentKind,
  cli: Cli,
  options: FilteredListOptions,
): Promise<void> {
  const contents = await cli.client().contents(kind, toFilters(options.filter));
  const rows = contents
    .map((content) => contentRow(kind, content, cli.terminal.epochMs()))
    .sort((a, b) => compareNames(String(a.Name), String(b.Name)));
  printList(cli.terminal, COLUMNS[kind], rows, options);
}

function contentRow(kind: ContentKind, content: Content, nowMs: number): Row {
  return {
    CreatedAt: capitalize(age(content.CreatedAt, nowMs)),
    ...(kind === 'secret' ? { Driver: content.Spec?.Driver?.Name ?? '' } : {}),
    ID: content.ID ?? '',
    ...labelFields(content.Spec?.Labels),
    Name: content.Spec?.Name ?? '',
    UpdatedAt: capitalize(age(content.UpdatedAt, nowMs)),
  };
}
