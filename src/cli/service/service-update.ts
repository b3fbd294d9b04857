import type { Command } from 'commander';
import { NO_POLICY } from '../../core/options/service-policies.ts';
import { usageError } from '../common/cli-error.ts';
import { type Cli, forEachTarget, repeatable } from '../common/command.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { integer, nonEmpty } from '../common/values.ts';
import { changeSpec } from '../common/version-conflicts.ts';
import { type FileFlag, fileFlag, withFiles } from '../spec/file-flags.ts';
import { addHostChangeFlags, type HostFlags, withHostOptions } from '../spec/host-flags.ts';
import {
  addImageFlags,
  type ImageFlags,
  ImageResolver,
  toImageOptions,
} from '../spec/image-resolver.ts';
import { type NetworkFlag, networkFlag, withNetworks } from '../spec/network-flags.ts';
import { addRuleChangeFlags, type RuleFlags, withRules } from '../spec/rule-flags.ts';
import { addChangeFlags, type ChangeFlags, changeServiceSpec } from '../spec/service-changes.ts';
import { withReplicas } from '../spec/service-mode.ts';
import { refuseRunningCanary } from './canary-progress.ts';
import { refuseAutoscaled } from './scaling-display.ts';
import { type WaitTarget, waitForService, waitForServices } from './service-progress.ts';
import { addWaitFlags, type WaitFlags } from './wait-flags.ts';

/** Parsed flags of `service update` that refer to networks, secrets and configs. */
interface ReferenceFlags {
  readonly networkAdd: readonly NetworkFlag[];
  readonly networkRm: readonly string[];
  readonly secretAdd: readonly FileFlag[];
  readonly secretRm: readonly string[];
  readonly configAdd: readonly FileFlag[];
  readonly configRm: readonly string[];
}

interface UpdateOptions
  extends ChangeFlags,
    ReferenceFlags,
    HostFlags,
    ImageFlags,
    RuleFlags,
    WaitFlags {
  readonly rollback?: boolean;
  readonly continue?: boolean;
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
    .addOption(repeatable('--secret-rm <secret>', 'Remove a secret from the tasks', nonEmpty))
    .addOption(repeatable('--config-add <config>', 'Add a config to the tasks', fileFlag))
    .addOption(repeatable('--config-rm <config>', 'Remove a config from the tasks', nonEmpty))
    .option('--rollback', 'Revert the service to its previous spec')
    .option('--continue', 'End the canary of an update, and replace the old tasks');
  addChangeFlags(update);
  addHostChangeFlags(update);
  addRuleChangeFlags(update);
  addImageFlags(update);
  addWaitFlags(update);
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
    // An unchanged image normally stays as it is, so that the tasks keep running. `--force` replaces
    // the tasks in any case, and `--no-resolve-image` removes a digest.
    const isUnpinning =
      options.resolveImage === false && TaskTemplate.ContainerSpec?.Image?.includes('@');
    return await images.resolve(spec, options.force || isUnpinning ? undefined : { TaskTemplate });
  };
  const id = await changeService(cli, reference, change, images);
  terminal.write(`${reference}\n`);
  await waitForService(cli.client(), terminal, id, options);
}

function refuseOtherFlags(update: Command, flag: 'rollback' | 'continue'): void {
  const other = update.options.find(
    (option) =>
      ![flag, 'detach', 'quiet', 'waitTimeout'].includes(option.attributeName()) &&
      update.getOptionValueSource(option.attributeName()) === 'cli',
  );
  if (other !== undefined) {
    throw usageError(`Cannot use ${other.long} with --${flag}: expected one or the other`);
  }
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
  const targets: WaitTarget[] = [];
  const scale = () =>
    forEachTarget([...replicas.keys()], async (reference) => {
      const count = replicas.get(reference) ?? 0;
      const id = await changeService(cli, reference, (spec) =>
        withReplicas(refuseAutoscaled(spec), count),
      );
      targets.push({ id, only: 'tasks', ...(replicas.size > 1 ? { name: reference } : {}) });
      cli.terminal.write(`${reference} scaled to ${count}\n`);
    });
  const wait = () => waitForServices(cli.client(), cli.terminal, targets, options);
  // A service that cannot be scaled does not prevent the wait for the other services.
  await forEachTarget(['scale', 'wait'], (step) => (step === 'scale' ? scale() : wait()));
}

/** Reads a service, changes its spec and writes the spec back. Returns the service's ID. */
async function changeService(
  cli: Cli,
  reference: string,
  change: (spec: ServiceSpec) => ServiceSpec | Promise<ServiceSpec>,
  images?: ImageResolver,
): Promise<string> {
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
  return id;
}

/** Returns a service spec with the flags for networks, secrets, configs and host options applied. */
async function withReferences(
  cli: Cli,
  spec: ServiceSpec,
  flags: ReferenceFlags & HostFlags,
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
  await waitForService(client, cli.terminal, service.ID ?? reference, options);
}

async function rollBack(cli: Cli, reference: string, options: WaitFlags): Promise<void> {
  const client = cli.client();
  const service = await client.service(reference);
  const { Warnings: warnings } = await client.rollBackService(service);
  for (const warning of warnings ?? []) cli.terminal.writeError(`Warning: ${warning}\n`);
  cli.terminal.write(`${reference}\n`);
  await waitForService(client, cli.terminal, service.ID ?? reference, options);
}
