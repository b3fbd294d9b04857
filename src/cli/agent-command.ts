import type { AgentOptions } from '../agent-options.ts';
import { refused } from './cli-error.ts';
import { type Cli, repeatable, type WeftCommand } from './command.ts';
import { pair } from './values.ts';

/** Runs an agent until it is told to stop. */
export type RunAgent = (options: AgentOptions) => Promise<void>;

/**
 * What fills `agent`. The checks of its flags are loaded when it runs: its help needs none of them.
 *
 * @param runAgent - Called with what the flags say.
 */
export function agentCommand(runAgent: RunAgent): (command: WeftCommand, cli: Cli) => void {
  return (command, cli) => fillAgent(command, cli, runAgent);
}

function fillAgent(command: WeftCommand, cli: Cli, runAgent: RunAgent): void {
  command
    .option('--state-dir <path>', 'State that survives restarts', '/var/lib/weft')
    .option('--run-dir <path>', 'State of this boot', '/run/weft')
    .option('--socket <path>', 'Unix socket of the API (default weft.sock in the run directory)')
    .option('--engine-socket <path>', "The Docker engine's socket, or auto, or none", 'auto')
    .option(
      '--docker-plugin-socket <path>',
      'Where the engine finds its network driver, or none',
      '/run/docker/plugins/weft.sock',
    )
    .option(
      '--advertise-addr <ip|interface>',
      "Address for other nodes (default the default route's)",
    )
    .option('--listen-addr <host:port>', 'Where a manager takes sessions', '0.0.0.0:2377')
    .option('--gossip-port <port>', 'UDP and TCP port of gossip', '7946')
    .option('--data-path-port <port>', 'UDP port of VXLAN, for a cluster started here', '4789')
    .option(
      '--packet-threads <number>',
      "Threads that handle packets (default by the machine's cores)",
    )
    .option(
      '--udp-segmentation <auto|off>',
      'off: send UDP to other nodes and to interfaces one datagram at a time',
      'auto',
    )
    .option('--metrics-addr <host:port>', 'Where /metrics is served, or none', '127.0.0.1:9477')
    .option('--dns <on|off>', 'Whether this node answers for names', 'on')
    .option('--dns-stub <ip[:port]>', "Where this host's programs ask, or none", '127.0.0.89')
    .addOption(
      repeatable(
        '--dns-upstream <ip[:port]>',
        "Who is asked for other names (default the host's resolvers)",
        String,
      ),
    )
    .option('--log-level <level>', 'trace, debug, info, warn, error, fatal or silent', 'info')
    .option(
      '--hostname <name>',
      "Name of this node (default this machine's)",
      cli.terminal.hostname,
    )
    .addOption(repeatable('--label <name=value>', 'Label for engine.labels constraints', pair))
    .addOption(
      repeatable('--generic-resource <kind=value>', 'A number or a name that tasks reserve', pair),
    )
    .option('--netns-prefix <prefix>', "Start of the names of tasks' network namespaces", 'weft-')
    .action(async (flags: Readonly<Record<string, unknown>>) => {
      const { toAgentOptions } = await import('./agent-flags.ts');
      await runAgent(toAgentOptions(flags)).catch(rethrow);
    });
}

/** A refusal reads `Cannot …` throughout weft; a plain error has nothing else to tell by. */
function rethrow(error: unknown): never {
  const isRefusal =
    error instanceof Error && error.name === 'Error' && error.message.startsWith('Cannot ');
  throw isRefusal ? refused(error.message, { cause: error }) : error;
}
