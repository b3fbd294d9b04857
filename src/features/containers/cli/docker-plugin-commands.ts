import { refused } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import { nonEmpty } from '../../../cli/common/values.ts';
import { HttpError } from '../../../io/http/http-client.ts';
import { createPlugin, pluginConfig } from './managed-plugin.ts';

const SOCKET = flag(
  '--docker-plugin-socket <path>',
  "Path of the agent's plugin socket, as the Docker Engine sees it",
  nonEmpty,
  '/run/docker/plugins/weft.sock',
);

const CREATE_FLAGS = [
  flag('--engine-socket <path>', 'Socket of the Docker Engine', nonEmpty, '/var/run/docker.sock'),
  flag('--name <name>', 'Name of the driver in Docker', nonEmpty, 'weft'),
  SOCKET,
];
type CreateOptions = Parsed<typeof CREATE_FLAGS>;

export function fillDockerPlugin(plugin: WeftCommand, cli: Cli): void {
  plugin
    .command('create')
    .description("Create the plugin in this host's Docker Engine")
    .addFlags(CREATE_FLAGS)
    .action((options: CreateOptions) => create(cli, options));
  plugin
    .command('print')
    .description("Print the plugin's config.json without creating the plugin")
    .addFlags(SOCKET)
    .action(({ dockerPluginSocket }: Parsed<[typeof SOCKET]>) => {
      cli.terminal.write(`${JSON.stringify(pluginConfig(dockerPluginSocket), null, 2)}\n`);
    });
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
