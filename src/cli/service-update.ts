import type { Command } from 'commander';
import { usageError } from './cli-error.ts';
import {
  addImageFlags,
  addWaitFlags,
  type Cli,
  forEachTarget,
  type ImageFlags,
  repeatable,
  type WaitFlags,
} from './command.ts';
import type { ServiceSpec } from './docker-types.ts';
import { type FileFlag, fileFlag, withFiles } from './file-flags.ts';
import { type NetworkFlag, networkFlag, withNetworks } from './network-flags.ts';
import { readRegistryAuth } from './registry-auth.ts';
import { addChangeFlags, type ChangeFlags, changeServiceSpec } from './service-changes.ts';
import { withReplicas } from './service-mode.ts';
import { waitForService } from './service-progress.ts';
import { integer, nonEmpty } from './values.ts';
import { changeSpec } from './version-conflicts.ts';

/** Parsed flags of `service update` that refer to networks, secrets and configs. */
interface ReferenceFlags {
  readonly networkAdd: readonly NetworkFlag[];
  readonly networkRm: readonly string[];
  readonly secretAdd: readonly FileFlag[];
  readonly secretRm: readonly string[];
  readonly configAdd: readonly FileFlag[];
  readonly configRm: readonly string[];
}

interface UpdateOptions extends ChangeFlags, ReferenceFlags, ImageFlags, WaitFlags {
  readonly rollback?: boolean;
}

/** Defines `weft service update`, `weft service scale` and `weft service rollback`. */
export function addUpdateCommands(service: Command, cli: Cli): void {
  addUpdateCommand(service, cli);
  const scale = service
    .command('scale')
    .description('Scale one or more replicated services')
    .argument(
      '<service=replicas...>',
      'Service name or ID, and number of tasks, such as web=3',
      collectScales,
    )
    .action((scales: readonly Scale[], options: WaitFlags) => scaleServices(cli, scales, options));
  addWaitFlags(scale);
  const rollback = service
    .command('rollback')
    .description('Revert a service to its previous spec')
    .argument('<service>', 'Name or ID')
    .action((reference: string, options: WaitFlags) => rollBack(cli, reference, options));
  addWaitFlags(rollback);
}

function addUpdateCommand(service: Command, cli: Cli): void {
  const update = service
    .command('update')
    .description('Update a service')
    .argument('<service>', 'Name or ID')
    .addOption(
      repeatable('--network-add <network>', 'Attach the service to a network', networkFlag),
    )
    .addOption(repeatable('--network-rm <network>', 'Detach the service from a network', nonEmpty))
    .addOption(repeatable('--secret-add <secret>', 'Add a secret to the tasks', fileFlag))
    .addOption(repeatable('--secret-rm <name>', 'Remove a secret from the tasks', nonEmpty))
    .addOption(repeatable('--config-add <config>', 'Add a config to the tasks', fileFlag))
    .addOption(repeatable('--config-rm <name>', 'Remove a config from the tasks', nonEmpty))
    .option('--rollback', 'Revert the service to its previous spec');
  addChangeFlags(update);
  addImageFlags(update);
  addWaitFlags(update);
  update.action(async (reference: string, options: UpdateOptions) => {
    if (options.rollback === true) {
      refuseOtherFlags(update);
      await rollBack(cli, reference, options);
      return;
    }
    const change = (spec: ServiceSpec) =>
      withReferences(cli, changeServiceSpec(spec, options, contextOf(cli)), options);
    const id = await changeService(cli, reference, change, options);
    cli.terminal.write(`${reference}\n`);
    await waitUnlessDetached(cli, id, options);
  });
}

function refuseOtherFlags(update: Command): void {
  const other = update.options.find(
    (option) =>
      !['rollback', 'detach', 'quiet'].includes(option.attributeName()) &&
      update.getOptionValueSource(option.attributeName()) === 'cli',
  );
  if (other !== undefined) {
    throw usageError(`Cannot use ${other.long} with --rollback: expected one or the other`);
  }
}

function contextOf({ terminal }: Cli) {
  return { environment: terminal.env, directory: terminal.directory };
}

interface Scale {
  readonly reference: string;
  readonly replicas: number;
}

/**
 * Parses one `service=replicas` argument of `service scale` and appends it to the earlier
 * arguments. `previous` is undefined for the first argument.
 */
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
  const ids: string[] = [];
  const changing = forEachTarget([...replicas.keys()], async (reference) => {
    const count = replicas.get(reference) ?? 0;
    ids.push(await changeService(cli, reference, (spec) => withReplicas(spec, count)));
    cli.terminal.write(`${reference} scaled to ${count}\n`);
  });
  await changing;
  for (const id of ids) await waitUnlessDetached(cli, id, options);
}

/** Reads a service, changes its spec and writes the spec back. Returns the service's ID. */
async function changeService(
  cli: Cli,
  reference: string,
  change: (spec: ServiceSpec) => ServiceSpec | Promise<ServiceSpec>,
  { withRegistryAuth = false }: ImageFlags = {},
): Promise<string> {
  const client = cli.client();
  const service = await client.service(reference);
  const id = service.ID ?? reference;
  const { Warnings: warnings } = await changeSpec(service, {
    read: () => client.service(id),
    apply: (current) => change(current.Spec ?? {}),
    write: async (current, spec: ServiceSpec) => {
      const image = spec.TaskTemplate?.ContainerSpec?.Image ?? '';
      const auth = withRegistryAuth ? await readRegistryAuth(cli.terminal, image) : undefined;
      return await client.updateService(current, spec, auth);
    },
  });
  for (const warning of warnings ?? []) cli.terminal.writeError(`Warning: ${warning}\n`);
  return id;
}

/** Returns a service spec with the network, secret and config flags applied. */
async function withReferences(
  cli: Cli,
  spec: ServiceSpec,
  flags: ReferenceFlags,
): Promise<ServiceSpec> {
  const client = cli.client();
  const template = await withNetworks(
    client,
    spec.TaskTemplate ?? {},
    flags.networkAdd,
    flags.networkRm,
  );
  const container = await withFiles(client, template.ContainerSpec ?? {}, {
    add: { secret: flags.secretAdd, config: flags.configAdd },
    remove: { secret: flags.secretRm, config: flags.configRm },
  });
  return { ...spec, TaskTemplate: { ...template, ContainerSpec: container } };
}

async function rollBack(cli: Cli, reference: string, options: WaitFlags): Promise<void> {
  const client = cli.client();
  const service = await client.service(reference);
  const { Warnings: warnings } = await client.rollBackService(service);
  for (const warning of warnings ?? []) cli.terminal.writeError(`Warning: ${warning}\n`);
  cli.terminal.write(`${reference}\n`);
  await waitUnlessDetached(cli, service.ID ?? reference, options);
}

async function waitUnlessDetached(cli: Cli, id: string, options: WaitFlags): Promise<void> {
  if (options.detach === true) return;
  await waitForService(cli.client(), cli.terminal, id, { quiet: options.quiet === true });
}
