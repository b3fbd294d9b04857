import type { Command } from 'commander';
import { NO_POLICY } from '../../protocol/options/service-policies.ts';
import { usageError } from '../common/cli-error.ts';
import { type Cli, forEachTarget, type WeftCommand } from '../common/command.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { flag, type Parsed, repeatable } from '../common/flags.ts';
import { integer, nonEmpty } from '../common/values.ts';
import { changeSpec } from '../common/version-conflicts.ts';
import { WAIT_CANARY_FLAG, WAIT_FLAGS, type WaitFlags } from '../common/wait-flags.ts';
import { fileFlag, withFiles } from '../spec/file-flags.ts';
import { bySubject } from '../spec/flag-subjects.ts';
import { HOST_CHANGE_FLAGS, HOST_OPTIONS_HELP, withHostOptions } from '../spec/host-flags.ts';
import { IMAGE_FLAGS, ImageResolver, toImageOptions } from '../spec/image-resolver.ts';
import { networkFlag, withNetworks } from '../spec/network-flags.ts';
import { RULE_CHANGE_FLAGS, withRules } from '../spec/rule-flags.ts';
import { CHANGE_FLAGS, type ChangeFlags, changeServiceSpec } from '../spec/service-changes.ts';
import { withReplicas } from '../spec/service-mode.ts';
import { refuseRunningCanary } from './canary-progress.ts';
import { refuseAutoscaled } from './scaling-display.ts';
import { type WaitTarget, waitForServices } from './service-progress.ts';

const UPDATE_FLAGS = [
  repeatable(
    '--network-add <network>',
    'Attach the service to a network, such as backend or name=backend,alias=db',
    networkFlag,
  ),
  repeatable('--network-rm <network>', 'Detach the service from a network', nonEmpty),
  repeatable(
    '--secret-add <secret>',
    'Give the tasks a secret as a file: NAME, or source=NAME with optional target=FILE, uid=0, gid=0 and mode=0444',
    fileFlag,
  ),
  repeatable('--secret-rm <secret>', 'Remove a secret from the tasks', nonEmpty),
  repeatable(
    '--config-add <config>',
    'Give the tasks a config as a file, in the syntax of --secret-add',
    fileFlag,
  ),
  repeatable('--config-rm <config>', 'Remove a config from the tasks', nonEmpty),
  flag('--rollback', 'Revert the service to its previous spec'),
  flag('--continue', 'End the canary of an update, and replace the old tasks'),
  ...CHANGE_FLAGS,
  ...HOST_CHANGE_FLAGS,
  ...RULE_CHANGE_FLAGS,
  ...IMAGE_FLAGS,
  ...WAIT_FLAGS,
  WAIT_CANARY_FLAG,
];
type UpdateOptions = Parsed<typeof UPDATE_FLAGS> & ChangeFlags;

const UPDATE_HELP = `
A setting that you omit keeps its value. "weft service create --help" shows the
defaults.

${HOST_OPTIONS_HELP}
`;

export function addUpdateCommands(service: WeftCommand, cli: Cli): void {
  addUpdateCommand(service, cli);
  service
    .command('scale')
    .description('Scale one or more replicated services')
    .argument(
      '<service=replicas...>',
      'Service name or ID, and number of tasks, such as web=3',
      collectScales,
    )
    .addFlags(WAIT_FLAGS)
    .action((scales: readonly Scale[], options: WaitFlags) => scaleServices(cli, scales, options));
  service
    .command('rollback')
    .description('Revert a service to its previous spec')
    .argument('<service>', 'Name or ID')
    .addFlags(WAIT_FLAGS)
    .action((reference: string, options: WaitFlags) => rollBack(cli, reference, options));
}

function addUpdateCommand(service: WeftCommand, cli: Cli): void {
  const update = service
    .command('update')
    .description('Update a service')
    .argument('<service>', 'Name or ID')
    .addFlags(bySubject(UPDATE_FLAGS))
    .explain({ help: UPDATE_HELP });
  update.action(async (reference: string, options: UpdateOptions) => {
    if (options.rollback === true) {
      refuseOtherFlags(update, 'rollback');
      await rollBack(cli, reference, options);
    } else if (options.continue === true) {
      refuseOtherFlags(update, 'continue');
      await continueUpdate(cli, reference, options);
    } else await updateService(cli, reference, options);
  });
}

async function updateService(cli: Cli, reference: string, options: UpdateOptions): Promise<void> {
  const { terminal } = cli;
  if (options.canary === NO_POLICY) refuseRunningCanary(await cli.client().service(reference));
  const images = new ImageResolver(cli.client(), terminal, toImageOptions(options));
  const context = { environment: terminal.env, directory: terminal.directory };
  const change = async (stored: ServiceSpec): Promise<ServiceSpec> => {
    const changed = await withReferences(cli, changeServiceSpec(stored, options, context), options);
    const spec = await withRules(cli.client(), changed, options);
    if (options.image === undefined) return spec;
    const { TaskTemplate = {} } = stored;
    // After a failed lookup, `--force` lets the nodes pull the tag. So does `--no-resolve-image`,
    // which removes a digest.
    const isUnpinning =
      options.resolveImage === false && TaskTemplate.ContainerSpec?.Image?.includes('@');
    return await images.resolve(spec, options.force || isUnpinning ? undefined : { TaskTemplate });
  };
  const target = await changeService(cli, reference, change, images);
  if (options.http.length > 0 && [...options.http, ...options.httpAdd].join('') === '') {
    terminal.writeError(`Warning: --http is empty, so service ${reference} has no HTTP route\n`);
  }
  terminal.write(`${reference}\n`);
  await waitForServices(cli.client(), terminal, [target], options);
}

function refuseOtherFlags(update: Command, name: 'rollback' | 'continue'): void {
  const other = update.options.find(
    (option) =>
      ![name, 'detach', 'quiet', 'waitTimeout', 'waitCanary'].includes(option.attributeName()) &&
      update.getOptionValueSource(option.attributeName()) === 'cli',
  );
  if (other !== undefined) {
    throw usageError(`Cannot use ${other.long} with --${name}: expected one or the other`);
  }
}

interface Scale {
  readonly reference: string;
  readonly replicas: number;
}

/** Appends one `service=replicas` to the earlier arguments, which are undefined at first. */
function collectScales(text: string, previous: readonly Scale[] | undefined): Scale[] {
  const split = text.lastIndexOf('=');
  const replicas = integer(0)(split < 1 ? '' : text.slice(split + 1));
  return [...(previous ?? []), { reference: text.slice(0, split), replicas }];
}

async function scaleServices(
  cli: Cli,
  scales: readonly Scale[],
  options: WaitFlags,
): Promise<void> {
  const replicas = new Map(scales.map((scale) => [scale.reference, scale.replicas]));
  const targets: WaitTarget[] = [];
  const scale = () =>
    forEachTarget([...replicas.keys()], async (reference) => {
      const count = replicas.get(reference) ?? 0;
      const target = await changeService(cli, reference, (spec) =>
        withReplicas(refuseAutoscaled(spec), count),
      );
      targets.push({
        ...target,
        isScaled: true,
        ...(replicas.size > 1 ? { name: reference } : {}),
      });
      cli.terminal.write(`${reference} scaled to ${count}\n`);
    });
  const wait = () => waitForServices(cli.client(), cli.terminal, targets, options);
  // A service that cannot be scaled does not prevent the wait for the other services.
  await forEachTarget(['scale', 'wait'], (step) => (step === 'scale' ? scale() : wait()));
}

/** Reads a service, changes its spec and writes the spec back. */
async function changeService(
  cli: Cli,
  reference: string,
  change: (spec: ServiceSpec) => ServiceSpec | Promise<ServiceSpec>,
  images?: ImageResolver,
): Promise<WaitTarget> {
  const client = cli.client();
  const service = await client.service(reference);
  const id = service.ID ?? reference;
  const { Warnings: warnings } = await changeSpec(service, {
    read: () => client.service(id),
    apply: (current) => change(current.Spec ?? {}),
    write: async (current, spec: ServiceSpec) =>
      await client.updateService(current, spec, await images?.registryAuth(spec)),
  });
  for (const warning of warnings ?? []) cli.terminal.writeError(`Warning: ${warning}\n`);
  return { id, warnings };
}

/** Returns a service spec with the flags for networks, secrets, configs and host options applied. */
async function withReferences(
  cli: Cli,
  spec: ServiceSpec,
  flags: UpdateOptions,
): Promise<ServiceSpec> {
  const client = cli.client();
  const template = await withNetworks(
    client,
    spec.TaskTemplate ?? {},
    flags.networkAdd,
    flags.networkRm,
  );
  const withOptions = await withHostOptions(cli, template.ContainerSpec ?? {}, flags);
  const container = await withFiles(client, withOptions, {
    add: { secret: flags.secretAdd, config: flags.configAdd },
    remove: { secret: flags.secretRm, config: flags.configRm },
  });
  return { ...spec, TaskTemplate: { ...template, ContainerSpec: container } };
}

async function continueUpdate(cli: Cli, reference: string, options: WaitFlags): Promise<void> {
  const client = cli.client();
  const service = await client.service(reference);
  await client.continueCanary(service);
  cli.terminal.write(`${reference}\n`);
  await waitForServices(client, cli.terminal, [{ id: service.ID ?? reference }], options);
}

async function rollBack(cli: Cli, reference: string, options: WaitFlags): Promise<void> {
  const client = cli.client();
  const service = await client.service(reference);
  const { Warnings: warnings } = await client.rollBackService(service);
  for (const warning of warnings ?? []) cli.terminal.writeError(`Warning: ${warning}\n`);
  cli.terminal.write(`${reference}\n`);
  const target = { id: service.ID ?? reference, action: 'rollback' } as const;
  await waitForServices(client, cli.terminal, [target], options);
}
