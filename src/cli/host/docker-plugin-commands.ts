import { createPlugin, pluginConfig } from '../../io/docker/managed-plugin.ts';
import { HttpError } from '../../io/http-client.ts';
import { refused } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { nonEmpty } from '../common/values.ts';

interface PluginOptions {
  readonly dockerPluginSocket: string;
}

interface CreateOptions extends PluginOptions {
  readonly engineSocket: string;
  readonly name: string;
}

/** Defines `weft docker-plugin` and its subcommands. */
export function fillDockerPlugin(plugin: WeftCommand, cli: Cli): void {
  addSocketOption(
    plugin
      .command('create')
      .description("Create the plugin in this host's Docker Engine")
      .option(
        '--engine-socket <path>',
        'Socket of the Docker Engine',
        nonEmpty,
        '/var/run/docker.sock',
      )
      .option('--name <name>', 'Name of the driver in Docker', nonEmpty, 'weft'),
  ).action((options: CreateOptions) => create(cli, options));
  addSocketOption(
    plugin
      .command('print')
      .description("Print the plugin's config.json without creating the plugin"),
  ).action(({ dockerPluginSocket }: PluginOptions) => {
    cli.terminal.write(`${JSON.stringify(pluginConfig(dockerPluginSocket), null, 2)}\n`);
  });
}

function addSocketOption(command: WeftCommand): WeftCommand {
  return command.option(
    '--docker-plugin-socket <path>',
    "Path of the agent's plugin socket, as the Docker Engine sees it",
    nonEmpty,
    '/run/docker/plugins/weft.sock',
  );
}

async function create(cli: Cli, options: CreateOptions): Promise<void> {
  const { engineSocket, name, dockerPluginSocket } = options;
  try {
    await createPlugin(engineSocket, name, pluginConfig(dockerPluginSocket));
  } catch (error) {
    if (error instanceof HttpError) throw refused(error.message, { cause: error });
    throw error;
  }
  const driver = name.includes(':') ? name : `${name}:latest`;
  cli.terminal.write(
    `${name}\nTo use it: docker plugin enable ${name}, then create networks with -d ${driver} --ipam-driver ${driver}\n`,
  );
}
