import { type Command, InvalidArgumentError, Option } from 'commander';
import { refused, usageError } from './cli-error.ts';
import {
  addImageFlags,
  addWaitFlags,
  type Cli,
  type ImageFlags,
  repeatable,
  type WaitFlags,
} from './command.ts';
import { addContainerFlags } from './container-flags.ts';
import { addListFlags } from './container-lists.ts';
import { type CreateFlags, isProcessRuntime, toServiceSpec } from './create-spec.ts';
import { type FileFlag, fileFlag, withFiles } from './file-flags.ts';
import { addHealthFlags } from './health-flags.ts';
import { readInputFile } from './input-file.ts';
import { type NetworkFlag, networkFlag, withNetworks } from './network-flags.ts';
import { publishedPorts } from './publish-flags.ts';
import { readRegistryAuth } from './registry-auth.ts';
import { addGenericResourceFlag, addResourceFlags } from './resource-flags.ts';
import { addRestartFlags, addRolloutFlags } from './rollout-flags.ts';
import { SERVICE_MODES } from './service-mode.ts';
import { waitForService } from './service-progress.ts';
import type { Terminal } from './terminal.ts';
import { constraint, integer, label, nonEmpty, spread } from './values.ts';

interface CreateOptions extends CreateFlags, ImageFlags, WaitFlags {
  readonly network: readonly NetworkFlag[];
  readonly envFile: readonly string[];
  readonly secret: readonly FileFlag[];
  readonly config: readonly FileFlag[];
}

/** Adds `service create`. */
export function addCreateCommand(service: Command, cli: Cli): void {
  const create = service
    .command('create')
    .description('Create a service')
    .usage(
      '[options] IMAGE [COMMAND] [ARG...]\n' +
        '       weft service create [options] --runtime process COMMAND [ARG...]',
    )
    .argument('[argv...]', 'Image and command; with --runtime process the command alone')
    .passThroughOptions();
  addServiceFlags(create);
  addTaskFlags(create);
  addResourceFlags(create);
  addGenericResourceFlag(create);
  addHealthFlags(create);
  addRolloutFlags(create);
  create.action((argv: string[], options: CreateOptions) => createService(cli, argv, options));
}

function addServiceFlags(create: Command): void {
  create
    .option('--name <name>', 'Name of the service (default a random one)', nonEmpty)
    .option('--replicas <n>', 'Number of tasks (default 1)', integer(0))
    .addOption(
      new Option('--mode <mode>', 'As many tasks as asked for, or one on every node')
        .choices(SERVICE_MODES)
        .default('replicated'),
    )
    .option('--max-concurrent <n>', 'Most tasks of a job at one time (default all)', integer(1))
    .addOption(repeatable('--network <network>', 'Network to attach to', networkFlag))
    .addOption(
      repeatable(
        '-p, --publish <port>',
        'Publish a port: 8080:80[/udp], or published=8080,target=80,protocol=udp,mode=host',
        publishedPorts,
      ),
    )
    .addOption(
      new Option('--endpoint-mode <mode>', 'What the name resolves to (default vip)').choices([
        'vip',
        'dnsrr',
      ]),
    )
    .addOption(repeatable('-l, --label <name=value>', 'Label of the service', label))
    .addOption(
      repeatable(
        '--constraint <expression>',
        'Where tasks may run, such as node.role==worker',
        constraint,
      ),
    )
    .addOption(
      repeatable(
        '--placement-pref <preference>',
        'Spread tasks over a label: spread=node.labels.zone',
        spread,
      ),
    )
    .option('--replicas-max-per-node <n>', 'Most tasks on one node (default no limit)', integer(0));
  addImageFlags(create);
  addWaitFlags(create);
}

function addTaskFlags(create: Command): void {
  create
    .addOption(
      new Option('--runtime <runtime>', 'What runs the tasks (default docker)').choices([
        'process',
        'docker',
      ]),
    )
    .addOption(
      repeatable(
        '-e, --env <name=value>',
        'Environment variable; NAME alone takes its value from here',
        environmentVariable,
      ),
    )
    .addOption(repeatable('--env-file <file>', 'File of environment variables', nonEmpty))
    .addOption(repeatable('--secret <secret>', 'Secret that tasks find in a file', fileFlag))
    .addOption(repeatable('--config <config>', 'Config that tasks find in a file', fileFlag));
  addContainerFlags(create, nonEmpty);
  addListFlags(create);
  addRestartFlags(create);
}

const ENVIRONMENT_VARIABLE = /^[^=\s]+(=|$)/;

function environmentVariable(text: string): string {
  if (!ENVIRONMENT_VARIABLE.test(text)) {
    throw new InvalidArgumentError('expected NAME=value, or NAME');
  }
  return text;
}

async function createService(
  cli: Cli,
  argv: readonly string[],
  options: CreateOptions,
): Promise<void> {
  if (argv.length === 0) {
    throw usageError(
      isProcessRuntime(options)
        ? 'Cannot create a service of no command: expected COMMAND [ARG...] after the flags'
        : 'Cannot create a service of no image: expected IMAGE [COMMAND] [ARG...] after the flags, ' +
            'or --runtime process COMMAND [ARG...]',
    );
  }
  const client = cli.client();
  const { env: environment, directory } = cli.terminal;
  const env = [...(await readEnvironmentFiles(cli.terminal, options.envFile)), ...options.env];
  const spec = toServiceSpec({ ...options, env }, { argv, environment, directory });
  const { secret, config } = options;
  const template = await withNetworks(client, spec.TaskTemplate ?? {}, options.network);
  const container = await withFiles(client, template.ContainerSpec ?? {}, {
    add: { secret, config },
    remove: { secret: [], config: [] },
  });
  const whole = { ...spec, TaskTemplate: { ...template, ContainerSpec: container } };
  const auth = options.withRegistryAuth
    ? await readRegistryAuth(cli.terminal, container.Image ?? '')
    : undefined;
  const { ID: id = '', Warnings: warnings } = await client.createService(whole, auth);
  for (const warning of warnings ?? []) cli.terminal.writeError(`Warning: ${warning}\n`);
  cli.terminal.write(`${id}\n`);
  if (options.detach !== true) {
    await waitForService(client, cli.terminal, id, { quiet: options.quiet === true });
  }
}

/** More than any kernel lets a program have. */
const ENVIRONMENT_BYTES_MAX = 8 * 1024 * 1024;

/** Reads files of `NAME=value` lines; empty ones and those that begin with # are comments. */
async function readEnvironmentFiles(
  terminal: Terminal,
  files: readonly string[],
): Promise<string[]> {
  const variables: string[] = []; // BOUNDED by the files
  for (const file of files) {
    const data = await readInputFile(terminal, file, ENVIRONMENT_BYTES_MAX);
    const lines = new TextDecoder().decode(data).split(/\r?\n/);
    for (const [index, line] of lines.entries()) {
      const text = line.trimStart();
      if (text === '' || text.startsWith('#')) continue;
      if (!ENVIRONMENT_VARIABLE.test(text)) {
        const expected = 'expected NAME=value, or NAME';
        throw refused(`Cannot use line ${index + 1} of ${file}: ${expected}`);
      }
      variables.push(text);
    }
  }
  return variables;
}
