import { usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { CREATE_FLAGS, type CreateFlags } from '../spec/create-flags.ts';
import { isProcessRuntime, toServiceSpec } from '../spec/create-spec.ts';
import { readEnvironmentFiles } from '../spec/environment-flags.ts';
import { withFiles } from '../spec/file-flags.ts';
import { bySubject } from '../spec/flag-subjects.ts';
import { HOST_OPTIONS_HELP, withHostOptions } from '../spec/host-flags.ts';
import { ImageResolver, toImageOptions } from '../spec/image-resolver.ts';
import { withNetworks } from '../spec/network-flags.ts';
import { withRules } from '../spec/rule-flags.ts';
import { waitForServices } from './service-progress.ts';

export function addCreateCommand(service: WeftCommand, cli: Cli): void {
  service
    .command('create')
    .description('Create a new service')
    .usage(
      '[options] IMAGE [COMMAND] [ARG...]\n' +
        '       weft service create [options] --runtime process COMMAND [ARG...]',
    )
    .argument('[argv...]', 'Image and optional command; with "--runtime process", only the command')
    .passThroughOptions()
    .addFlags(bySubject(CREATE_FLAGS))
    .explain({ help: HOST_OPTIONS_HELP })
    .action((argv: string[], options: CreateFlags) => createService(cli, argv, options));
}

async function createService(
  cli: Cli,
  argv: readonly string[],
  options: CreateFlags,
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
  await waitForServices(client, cli.terminal, [{ id, warnings }], options);
}
