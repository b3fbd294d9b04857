import { type Command, Option } from 'commander';
import { usageError } from '../common/cli-error.ts';
import { type Cli, repeatable } from '../common/command.ts';
import { constraint, integer, label, nonEmpty, spread } from '../common/values.ts';
import { addAddressFlags } from '../spec/address-flags.ts';
import { addContainerFlags } from '../spec/container-flags.ts';
import { addListFlags } from '../spec/container-lists.ts';
import { type CreateFlags, isProcessRuntime, toServiceSpec } from '../spec/create-spec.ts';
import { environmentVariable, readEnvironmentFiles } from '../spec/environment-flags.ts';
import { type FileFlag, fileFlag, withFiles } from '../spec/file-flags.ts';
import { addHealthFlags } from '../spec/health-flags.ts';
import { addHostFlags, type HostFlags, withHostOptions } from '../spec/host-flags.ts';
import {
  addImageFlags,
  type ImageFlags,
  ImageResolver,
  toImageOptions,
} from '../spec/image-resolver.ts';
import { type NetworkFlag, networkFlag, withNetworks } from '../spec/network-flags.ts';
import { addPolicyFlags, replicasOrRange } from '../spec/policy-flags.ts';
import { publishedPorts } from '../spec/publish-flags.ts';
import { addGenericResourceFlag, addResourceFlags } from '../spec/resource-flags.ts';
import { addRestartFlags, addRolloutFlags } from '../spec/rollout-flags.ts';
import { addRuleFlags, type RuleFlags, withRules } from '../spec/rule-flags.ts';
import { SERVICE_MODES } from '../spec/service-mode.ts';
import { waitForService } from './service-progress.ts';
import { addWaitFlags, type WaitFlags } from './wait-flags.ts';

interface CreateOptions extends CreateFlags, HostFlags, ImageFlags, RuleFlags, WaitFlags {
  readonly network: readonly NetworkFlag[];
  readonly envFile: readonly string[];
  readonly secret: readonly FileFlag[];
  readonly config: readonly FileFlag[];
}

/** Defines `weft service create`. */
export function addCreateCommand(service: Command, cli: Cli): void {
  const create = service
    .command('create')
    .description('Create a new service')
    .usage(
      '[options] IMAGE [COMMAND] [ARG...]\n' +
        '       weft service create [options] --runtime process COMMAND [ARG...]',
    )
    .argument('[argv...]', 'Image and optional command; with --runtime process, only the command')
    .passThroughOptions();
  addServiceFlags(create);
  addTaskFlags(create);
  addResourceFlags(create);
  addGenericResourceFlag(create);
  addHealthFlags(create);
  addRolloutFlags(create);
  addHostFlags(create);
  addRuleFlags(create);
  addPolicyFlags(create, 'create');
  addAddressFlags(create, 'create');
  create.action((argv: string[], options: CreateOptions) => createService(cli, argv, options));
}

function addServiceFlags(create: Command): void {
  create
    .option('--name <name>', 'Service name (default: a random name)')
    .option(
      '--replicas <n>',
      'Number of tasks, or a range for autoscaling, such as 0..10 (default: 1)',
      replicasOrRange,
    )
    .addOption(
      new Option('--mode <mode>', 'Service mode; the global modes run one task on every node')
        .choices(SERVICE_MODES)
        .default('replicated'),
    )
    .option(
      '--max-concurrent <n>',
      'Number of job tasks to run concurrently (default: equal to --replicas)',
      integer(1),
    )
    .addOption(repeatable('--network <network>', 'Attach the service to a network', networkFlag))
    .addOption(
      repeatable(
        '-p, --publish <port>',
        'Publish a port, such as 8080:80, 53:53/udp, 127.0.0.1:5432:5432, 8080:80,from=10.0.0.0/8,on=eth1 or published=8080,target=80,protocol=udp,mode=host',
        publishedPorts,
      ),
    )
    .addOption(
      new Option(
        '--endpoint-mode <mode>',
        'Resolve the service name to a virtual IP, or to the tasks if the mode is "dnsrr" (default: vip)',
      ).choices(['vip', 'dnsrr']),
    )
    .addOption(repeatable('-l, --label <name=value>', 'Set a label on the service', label))
    .addOption(
      repeatable(
        '--constraint <expression>',
        'Placement constraint, such as node.role==worker',
        constraint,
      ),
    )
    .addOption(
      repeatable(
        '--placement-pref <preference>',
        'Placement preference, such as spread=node.labels.zone',
        spread,
      ),
    )
    .option(
      '--replicas-max-per-node <n>',
      'Maximum number of tasks per node (default: unlimited)',
      integer(0),
    );
  addImageFlags(create);
  addWaitFlags(create);
}

function addTaskFlags(create: Command): void {
  create
    .addOption(
      new Option(
        '--runtime <runtime>',
        'Run tasks as Docker containers or as plain processes (default: docker)',
      ).choices(['process', 'docker']),
    )
    .addOption(
      repeatable(
        '-e, --env <name=value>',
        'Set an environment variable; a name alone takes the value from your environment',
        environmentVariable,
      ),
    )
    .addOption(repeatable('--env-file <file>', 'Read in a file of environment variables', nonEmpty))
    .addOption(repeatable('--secret <secret>', 'Expose a secret to the tasks as a file', fileFlag))
    .addOption(repeatable('--config <config>', 'Expose a config to the tasks as a file', fileFlag));
  addContainerFlags(create);
  addListFlags(create);
  addRestartFlags(create);
}

async function createService(
  cli: Cli,
  argv: readonly string[],
  options: CreateOptions,
): Promise<void> {
  if (argv.length === 0) {
    throw usageError(
      isProcessRuntime(options)
        ? 'No command given: expected COMMAND [ARG...] after the flags'
        : 'No image given: expected IMAGE [COMMAND] [ARG...] after the flags, ' +
            'or --runtime process COMMAND [ARG...]',
    );
  }
  const client = cli.client();
  const { env: environment, directory } = cli.terminal;
  const env = [...(await readEnvironmentFiles(cli.terminal, options.envFile)), ...options.env];
  const plain = toServiceSpec({ ...options, env }, { argv, environment, directory });
  const spec = await withRules(client, plain, options);
  const { secret, config } = options;
  const template = await withNetworks(client, spec.TaskTemplate ?? {}, options.network);
  const withOptions = await withHostOptions(cli, template.ContainerSpec ?? {}, options);
  const container = await withFiles(client, withOptions, {
    add: { secret, config },
    remove: { secret: [], config: [] },
  });
  const images = new ImageResolver(client, cli.terminal, toImageOptions(options));
  const whole = await images.resolve({
    ...spec,
    TaskTemplate: { ...template, ContainerSpec: container },
  });
  const auth = await images.registryAuth(whole);
  const { ID: id = '', Warnings: warnings } = await client.createService(whole, auth);
  for (const warning of warnings ?? []) cli.terminal.writeError(`Warning: ${warning}\n`);
  cli.terminal.write(`${id}\n`);
  await waitForService(client, cli.terminal, id, options);
}
