import { hostname } from 'node:os';
import { CommanderError, Option } from 'commander';
import { packageVersion } from '../io/package-version.ts';
import type { RunAgent } from './agent-command.ts';
import { describeFailure, isExpected } from './cli-error.ts';
import { type Cli, fullName, WeftCommand } from './command.ts';
import {
  escapingTerminal,
  type ProcessTerminal,
  processTerminal,
  type Terminal,
} from './terminal.ts';

/** Gives a command its flags, its subcommands and what it does. */
type Fill = (command: WeftCommand, cli: Cli) => void;

/** A command of the first level; the rest of it is loaded when it is the one that is run. */
interface Family {
  readonly name: string;
  readonly description: string;
  readonly load: () => Promise<Fill>;
}

/**
 * Runs one command line of this process, and sets its exit code.
 *
 * @param argv - Without the interpreter and the script.
 * @param env - The process's environment variables.
 */
export async function runProcess(
  argv: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
): Promise<void> {
  process.exitCode = await main(argv, processTerminal(env, hostname()));
}

/**
 * Runs one command line to its end.
 *
 * @param argv - Without the interpreter and the script.
 * @param runAgent - What `weft agent` starts.
 * @returns the exit code: 0, or 1 with a reason on standard error
 * @throws whatever is a bug of weft
 */
export async function main(
  argv: readonly string[],
  processTerminal: ProcessTerminal,
  runAgent: RunAgent = runRealAgent,
): Promise<number> {
  const terminal = escapingTerminal(processTerminal);
  const program = createProgram(terminal, runAgent);
  let running: string | undefined;
  program.hook('preAction', (_, command) => {
    running = fullName(command);
  });
  try {
    // `weft help service create` is `weft service create --help`.
    const [first, ...rest] = argv;
    await program.parseAsync(first === 'help' ? [...rest, '--help'] : [...argv], { from: 'user' });
    return 0;
  } catch (error) {
    // Help and the version end by an exception, too. They have been printed.
    if (error instanceof CommanderError) return error.exitCode;
    if (!isExpected(error)) throw error;
    terminal.writeError(describeFailure(error, running));
    return 1;
  }
}

/** Loaded on demand: other commands must not pay for what an agent needs. */
async function runRealAgent(...parameters: Parameters<RunAgent>): Promise<void> {
  const agent = await import('../agent.ts');
  await agent.runAgent(...parameters);
}

function createProgram(terminal: Terminal, runAgent: RunAgent): WeftCommand {
  const program = new WeftCommand('weft');
  program
    .description('Overlay networks, services and a routing mesh for plain hosts')
    .addOption(
      new Option(
        '-H, --host <url>',
        'Where the agent listens (default $WEFT_HOST, or unix:///run/weft/weft.sock)',
      ),
    )
    .version(packageVersion(), '-v, --version', 'Show the version of this program')
    .helpOption('-h, --help', 'Show this help')
    .helpCommand(false)
    .enablePositionalOptions()
    .exitOverride()
    .configureOutput({
      writeOut: (text) => terminal.write(text),
      writeErr: (text) => terminal.writeError(text),
    });
  const families = new Map<unknown, Family>(); // BOUNDED by the list
  for (const family of listFamilies(runAgent)) {
    families.set(program.command(family.name).description(family.description), family);
  }
  program.hook('preSubcommand', async (_, command) => {
    const family = families.get(command);
    if (family === undefined) return;
    const [fill, { connect }] = await Promise.all([family.load(), import('./agent-client.ts')]);
    const { host } = program.opts<{ readonly host?: string }>();
    let isWaiting = false;
    const onWait = (): void => {
      if (!isWaiting) terminal.writeError('weft: the agent is starting, waiting for it\n');
      isWaiting = true;
    };
    fill(command as WeftCommand, { terminal, client: () => connect(host, terminal.env, onWait) });
  });
  return program;
}

function listFamilies(runAgent: RunAgent): readonly Family[] {
  const agent: Family = {
    name: 'agent',
    description: 'Run the agent of this host, in the foreground',
    load: async () => (await import('./agent-command.ts')).agentCommand(runAgent),
  };
  return [agent, ...CLUSTER_FAMILIES, ...HOST_FAMILIES, ...OBJECT_FAMILIES];
}

const cluster = () => import('./cluster-commands.ts');
const unlock = () => import('./unlock-commands.ts');
const status = () => import('./status-commands.ts');

/** What makes and changes a cluster. */
const CLUSTER_FAMILIES: readonly Family[] = [
  {
    name: 'init',
    description: 'Start a cluster with this node as its manager',
    load: async () => (await import('./init-command.ts')).fillInit,
  },
  {
    name: 'join',
    description: 'Join a cluster as a worker or manager',
    load: async () => (await cluster()).fillJoin,
  },
  {
    name: 'leave',
    description: 'Leave the cluster, and stop its tasks on this node',
    load: async () => (await cluster()).fillLeave,
  },
  {
    name: 'join-token',
    description: 'Show how to join the cluster as a worker or manager',
    load: async () => (await cluster()).fillJoinToken,
  },
  {
    name: 'update',
    description: 'Change settings of the cluster',
    load: async () => (await cluster()).fillUpdate,
  },
  {
    name: 'unlock',
    description: 'Unlock the manager of this host',
    load: async () => (await unlock()).fillUnlock,
  },
  {
    name: 'unlock-key',
    description: 'Show or replace the key that unlocks managers',
    load: async () => (await unlock()).fillUnlockKey,
  },
  {
    name: 'ca',
    description: 'Show or replace the root certificate of the cluster',
    load: async () => (await import('./ca-command.ts')).fillCa,
  },
  {
    name: 'store',
    description: "Look at the cluster's state, move it and back it up",
    load: async () => (await import('./store-commands.ts')).fillStore,
  },
];

/** What shows one host. */
const HOST_FAMILIES: readonly Family[] = [
  {
    name: 'status',
    description: 'Show what the agent on this host is doing',
    load: async () => (await status()).fillStatus,
  },
  {
    name: 'capture',
    description: "Write a network's packets on this host as pcapng, for Wireshark",
    load: async () => (await import('./capture-command.ts')).fillCapture,
  },
  {
    name: 'flows',
    description: 'List the flows that this host balances',
    load: async () => (await import('./flows-command.ts')).fillFlows,
  },
  {
    name: 'endpoints',
    description: 'List the endpoints that this host knows, or compare them by a digest',
    load: async () => (await import('./endpoints-command.ts')).fillEndpoints,
  },
  {
    name: 'dns',
    description: 'Look up a name, or show how this host finds the names of weft',
    load: async () => (await import('./dns-command.ts')).fillDns,
  },
  {
    name: 'gossip',
    description: 'Look at gossip, and manage its keys',
    load: async () => (await import('./gossip-commands.ts')).fillGossip,
  },
  {
    name: 'docker-plugin',
    description: "Make the agent a managed plugin of this host's Docker engine",
    load: async () => (await import('./docker-plugin-commands.ts')).fillDockerPlugin,
  },
  {
    name: 'version',
    description: 'Show the versions of this program and of the agent',
    load: async () => (await status()).fillVersion,
  },
];

/** What manages the cluster's objects. */
const OBJECT_FAMILIES: readonly Family[] = [
  {
    name: 'node',
    description: 'Manage the nodes of the cluster',
    load: async () => (await import('./node-commands.ts')).fillNode,
  },
  {
    name: 'network',
    description: 'Manage networks',
    load: async () => (await import('./network-commands.ts')).fillNetwork,
  },
  {
    name: 'service',
    description: 'Manage services',
    load: async () => (await import('./service-commands.ts')).fillService,
  },
  {
    name: 'stack',
    description: 'Manage stacks: the services of Compose files',
    load: async () => (await import('./stack-commands.ts')).fillStack,
  },
  {
    name: 'secret',
    description: 'Manage secrets',
    load: async () => (await import('./content-commands.ts')).fillSecret,
  },
  {
    name: 'config',
    description: 'Manage configs',
    load: async () => (await import('./content-commands.ts')).fillConfig,
  },
];
