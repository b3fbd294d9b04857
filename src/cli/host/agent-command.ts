import { Option } from 'commander';
import type { AgentOptions } from '../../agent-options.ts';
import { CONFIG_PATH_DEFAULT, RUN_DIRECTORY_DEFAULT } from '../common/agent-paths.ts';
import { refused } from '../common/cli-error.ts';
import { type Cli, WeftCommand } from '../common/command.ts';
import { SuggestingOption } from '../common/flag-words.ts';
import { commaList, repeatable } from '../common/flags.ts';
import type { Terminal } from '../common/terminal.ts';
import { managerAddress, nonEmpty, pair, subnet } from '../common/values.ts';

/** Function that runs an agent until the agent is stopped. */
export type RunAgent = (options: AgentOptions) => Promise<void>;

/**
 * Returns the function that defines the `weft agent` command. The flag validation module loads only
 * when the command runs, which keeps `--help` fast.
 *
 * @param runAgent - Function that runs the agent with the validated options.
 */
export function agentCommand(runAgent: RunAgent): (command: WeftCommand, cli: Cli) => void {
  return (command, { terminal }) => {
    addAgentFlags(command, terminal.hostname);
    command.action(async ({ check }: { readonly check?: boolean }) => {
      const { applySettings, formatSettings } = await import('./agent-settings.ts');
      const settings = await applySettings(command, terminal);
      if (check === true) terminal.write(formatSettings(command, settings));
      else await runAgent(settings.options).catch(rethrow);
    });
  };
}

/**
 * Returns the options with which `weft agent` would run on this host.
 *
 * @param flags - Flags of `weft agent`, such as `['--config', path]`.
 * @throws {CliError} if a flag or the configuration file is invalid
 */
export async function configuredAgentOptions(
  terminal: Terminal,
  flags: readonly string[] = [],
): Promise<AgentOptions> {
  const command = new WeftCommand('weft agent');
  addAgentFlags(command, terminal.hostname);
  command.parse([...flags], { from: 'user' });
  const { applySettings } = await import('./agent-settings.ts');
  return (await applySettings(command, terminal)).options;
}

/** Defines the flags of `weft agent`. Each flag after `--check` is also a setting of the file. */
export function addAgentFlags(command: WeftCommand, hostname: string): void {
  command
    .option(
      '--config <path>',
      `YAML file with settings that are named like these flags; "none" reads no file (default: $WEFT_CONFIG, or ${CONFIG_PATH_DEFAULT})`,
      nonEmpty,
    )
    .option('--check', 'Validate and print the effective settings without starting the agent')
    .option('--state-dir <path>', 'Directory for persistent state', '/var/lib/weft')
    .option('--run-dir <path>', 'Directory for runtime state', RUN_DIRECTORY_DEFAULT)
    .option('--socket <path>', 'Unix socket of the API (default: weft.sock in --run-dir)')
    .option(
      '--engine-socket <path>',
      'Socket of the Docker Engine; "auto" uses /var/run/docker.sock, and "none" disables Docker support',
      'auto',
    )
    .option(
      '--docker-plugin-socket <path>',
      'Socket of the network plugin for Docker; "none" disables the plugin',
      '/run/docker/plugins/weft.sock',
    );
  command
    .option(
      '--allow-image-labels',
      'Let the weft.* labels of an image make its containers join a service',
    )
    .option('--standby', 'Wait until the running agent exits, then take over')
    .option('--ready-file <path>', 'File that exists while the agent is ready or stands by');
  addNetworkFlags(command);
  command
    .option(
      '--log-level <level>',
      'Logging level: trace, debug, info, warn, error, fatal or silent',
      'info',
    )
    .option('--log-level-numbers', 'Write the level of a log line as a number, such as 30 for info')
    .addOption(
      new Option('--hostname <name>', 'Hostname of this node in the cluster').default(
        hostname,
        "the host's name",
      ),
    )
    .addOption(
      repeatable(
        '--label <name=value>',
        'Set a label that engine.labels constraints can match',
        pair,
      ),
    )
    .addOption(
      repeatable(
        '--generic-resource <kind=value>',
        'Advertise a resource that tasks can reserve, such as gpu=2 or gpu=UUID1',
        pair,
      ),
    )
    .option('--netns-prefix <prefix>', "Name prefix of the tasks' network namespaces", 'weft-');
  addJoinFlags(command);
}

function addJoinFlags(command: WeftCommand): void {
  command
    .option('--init', 'Initialize a cluster if this host has never been in one')
    .option(
      '--init-node <name|ip>',
      'Hostname or advertised address of the one node that initializes the cluster; the other nodes join',
    )
    .addOption(
      commaList(
        '--init-addr-pool <cidr>',
        'Address pool of the cluster that --init or --init-node creates (default: as for "weft init")',
        subnet,
      ),
    )
    .addOption(
      repeatable(
        '--join <host[:port]>',
        'Manager to join if this host has never been in a cluster (default: --init-node)',
        managerAddress,
      ),
    )
    .option(
      '--join-token-file <path>',
      'File with the join token; the agent waits for the file, and initializes no cluster while the file has a token',
    );
}

function addNetworkFlags(command: WeftCommand): void {
  command
    .option(
      '--advertise-addr <ip|interface>',
      'Address advertised to other nodes (default: source address of the default route)',
    )
    .option(
      '--listen-addr <host:port>',
      'Address on which a manager listens for nodes',
      '0.0.0.0:2377',
    )
    .option('--gossip-port <port>', 'UDP and TCP port for gossip', '7946')
    .option(
      '--data-path-port <port>',
      'UDP port for VXLAN traffic, if this node initializes the cluster',
      '4789',
    )
    .option(
      '--packet-threads <number>',
      'Number of packet threads (default: depends on the number of CPU cores)',
    )
    .option(
      '--forward-guard <auto|on|off>',
      'Drop forwarded packets that no program has asked for; "off" lets this host be a router',
      'auto',
    )
    .option(
      '--udp-segmentation <auto|off>',
      'UDP segmentation offload; "off" sends one datagram at a time',
      'auto',
    )
    .addOption(
      new SuggestingOption(
        '--fast-path <auto|off>',
        'Forward established flows in the kernel; "off" sends every packet through the agent',
        ['auto', 'off'],
      ).default('auto'),
    )
    .option(
      '--fast-path-port <port>',
      "UDP port for VXLAN traffic of the fast path (default: the cluster's data path port plus one)",
    )
    .option('--recorder <size|off>', 'Memory for the packet headers of the last minute', '4MiB')
    .option(
      '--metrics-addr <host:port>',
      'Address of the Prometheus metrics endpoint; "none" disables it',
      '127.0.0.1:9477',
    )
    .option(
      '--dashboard-addr <host:port>',
      'Address of the dashboard; "none" disables it',
      '127.0.0.1:9478',
    )
    .option('--dns <on|off>', 'Enable or disable the embedded DNS server', 'on')
    .option(
      '--dns-stub <ip[:port]>',
      'Address of the DNS server for programs on this host; "none" disables it',
      '127.0.0.89',
    )
    .addOption(
      repeatable(
        '--dns-upstream <ip[:port]>',
        "Upstream resolver for names outside the cluster (default: the host's resolvers)",
        String,
      ),
    );
}

/**
 * Rethrows an error from the running agent. A plain `Error` whose message starts with "Cannot " is
 * an expected failure and becomes a {@link CliError}. Other errors stay unchanged.
 */
function rethrow(error: unknown): never {
  const isRefusal =
    error instanceof Error && error.name === 'Error' && error.message.startsWith('Cannot ');
  throw isRefusal ? refused(error.message, { cause: error }) : error;
}
