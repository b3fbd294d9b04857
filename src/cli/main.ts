import { hostname } from 'node:os';
import { CommanderError } from 'commander';
import { packageVersion } from '../io/package-version.ts';
import { describeFailure, isExpected } from './common/cli-error.ts';
import { type Cli, fullName, WeftCommand } from './common/command.ts';
import {
  escapingTerminal,
  type ProcessTerminal,
  processTerminal,
  type Terminal,
} from './common/terminal.ts';
import type { RunAgent } from './host/agent-command.ts';

type Fill = (command: WeftCommand, cli: Cli) => void;

/** Top-level command, such as `weft service`. Its module loads only when the user runs it. */
interface Family {
  readonly name: string;
  readonly description: string;
  readonly load: () => Promise<Fill>;
  readonly additions?: readonly Addition[];
}

/** Subcommand that a feature adds to a command of the core. */
interface Addition {
  /** Subcommand that precedes it in the help. */
  readonly after: string;
  readonly load: () => Promise<Fill>;
}

/** Runs `argv`, which lacks the interpreter and the script, and sets the exit code. */
export async function runProcess(
  argv: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
): Promise<void> {
  process.exitCode = await main(argv, processTerminal(env, hostname()));
}

/**
 * Runs `argv`, which lacks the interpreter and the script. Returns the exit code: 0, or 1 after
 * printing the reason to standard error. Throws only for a bug in weft.
 */
export async function main(
  argv: readonly string[],
  processTerminal: ProcessTerminal,
  runAgent: RunAgent = runRealAgent,
): Promise<number> {
  const terminal = escapingTerminal(processTerminal);
  const { program, close } = createProgram(terminal, runAgent);
  let running: string | undefined;
  program.hook('preAction', (_, command) => {
    running = fullName(command);
  });
  try {
    // Treat `weft help service create` as `weft service create --help`.
    const [first, ...rest] = argv;
    await program.parseAsync(first === 'help' ? [...rest, '--help'] : [...argv], { from: 'user' });
    return 0;
  } catch (error) {
    // The flag parser (commander) also throws after it has printed the help or the version.
    if (error instanceof CommanderError) return error.exitCode;
    if (!isExpected(error)) throw error;
    terminal.writeError(describeFailure(error, running));
    return 1;
  } finally {
    close();
  }
}

/** Loads the agent's modules on demand, which keeps the other commands fast. */
async function runRealAgent(...parameters: Parameters<RunAgent>): Promise<void> {
  const agent = await import('../agent.ts');
  await agent.runAgent(...parameters);
}

/** Returns the command `weft` with all its subcommands and flags defined. */
export async function commandTree(terminal: ProcessTerminal): Promise<WeftCommand> {
  const { program, load } = createProgram(escapingTerminal(terminal), runRealAgent);
  for (const command of program.commands) await load(command);
  return program;
}

interface Program {
  readonly program: WeftCommand;
  /** Defines the flags and subcommands of a top-level command. */
  readonly load: (command: WeftCommand) => Promise<void>;
  /** Ends the `ssh` process, if a command has started one. */
  readonly close: () => void;
}

/** Creates the command `weft`. */
function createProgram(terminal: Terminal, runAgent: RunAgent): Program {
  const program = new WeftCommand('weft');
  program
    .description('Overlay networks, services and a routing mesh for plain hosts')
    .option(
      '-H, --host <url>',
      'Agent socket or ssh://user@host to connect to (default: $WEFT_HOST, or unix:///run/weft/weft.sock)',
    )
    .version(packageVersion(), '-v, --version', 'Print version information and quit')
    .helpOption('-h, --help', 'Show this help')
    .helpCommand(false)
    .enablePositionalOptions()
    .exitOverride()
    .configureOutput({
      writeOut: (text) => terminal.write(text),
      writeErr: (text) => terminal.writeError(text),
    });
  let close = (): void => {};
  const families = new Map<unknown, Family>(); // The map is BOUNDED by the CLI's commands.
  const load = async (command: WeftCommand): Promise<void> => {
    const family = families.get(command);
    if (family === undefined) return;
    families.delete(command); // Shell completion may ask for a command that is already defined.
    const [fill, { createCli }] = await Promise.all([
      loadFamily(family),
      import('./common/cli-context.ts'),
    ]);
    const { host } = program.opts<{ readonly host?: string }>();
    const cli = await createCli(terminal, host, family.name);
    close = cli.close;
    command.hook('preAction', cli.checkHost);
    fill(command, cli);
  };
  const completion: Family = {
    name: 'completion',
    description: 'Print a shell completion script for bash, zsh or fish',
    load: async () => (await import('./completion-command.ts')).completionCommand(program, load),
  };
  for (const family of [...listFamilies(runAgent), completion]) {
    families.set(program.command(family.name).description(family.description), family);
  }
  program.hook('preSubcommand', (_, command) => load(command as WeftCommand));
  return { program, load, close: () => close() };
}

async function loadFamily({ load, additions = [] }: Family): Promise<Fill> {
  const [fill, added] = await Promise.all([
    load(),
    Promise.all(additions.map(async (one) => ({ after: one.after, add: await one.load() }))),
  ]);
  return (command, cli) => {
    fill(command, cli);
    for (const { after, add } of added) command.insertAfter(after, () => add(command, cli));
  };
}

function listFamilies(runAgent: RunAgent): readonly Family[] {
  const agent: Family = {
    name: 'agent',
    description: 'Run the weft agent in the foreground',
    load: async () => (await import('./host/agent-command.ts')).agentCommand(runAgent),
  };
  return [agent, ...CLUSTER_FAMILIES, ...HOST_FAMILIES, ...OBJECT_FAMILIES];
}

const cluster = () => import('./cluster/cluster-commands.ts');
const unlock = () => import('./cluster/unlock-commands.ts');
const status = () => import('./host/status-commands.ts');

/** CLI commands that create, join and configure a cluster. */
const CLUSTER_FAMILIES: readonly Family[] = [
  {
    name: 'init',
    description: 'Initialize a cluster with this node as its first manager',
    load: async () => (await import('./cluster/init-command.ts')).fillInit,
  },
  {
    name: 'join',
    description: 'Join a cluster as a worker or manager',
    load: async () => (await cluster()).fillJoin,
  },
  {
    name: 'leave',
    description: "Leave the cluster and stop this node's tasks",
    load: async () => (await cluster()).fillLeave,
  },
  {
    name: 'join-token',
    description: 'Display or rotate the join token for workers or managers',
    load: async () => (await cluster()).fillJoinToken,
  },
  {
    name: 'update',
    description: 'Update the cluster settings',
    load: async () => (await cluster()).fillUpdate,
  },
  {
    name: 'unlock',
    description: 'Unlock this manager with the unlock key',
    load: async () => (await unlock()).fillUnlock,
  },
  {
    name: 'unlock-key',
    description: 'Display or rotate the unlock key',
    load: async () => (await unlock()).fillUnlockKey,
  },
  {
    name: 'ca',
    description: 'Display or rotate the root CA',
    load: async () => (await import('./cluster/ca-command.ts')).fillCa,
  },
  {
    name: 'store',
    description: 'Inspect, migrate or back up the cluster store',
    load: async () => (await import('./cluster/store-commands.ts')).fillStore,
  },
  {
    name: 'import',
    description: 'Import the services of another cluster',
    load: async () => (await import('../features/stacks/cli/import-command.ts')).fillImport,
  },
];

/** CLI commands that inspect or set up one host. */
const HOST_FAMILIES: readonly Family[] = [
  {
    name: 'status',
    description: "Show the status of this host's agent",
    load: async () => (await status()).fillStatus,
  },
  {
    name: 'dashboard',
    description: "Print the URL of this node's dashboard",
    load: async () =>
      (await import('../features/dashboard/cli/dashboard-command.ts')).fillDashboard,
  },
  {
    name: 'events',
    description: "Follow the events of the cluster and of this host's engine",
    load: async () => (await import('./cluster/events-command.ts')).fillEvents,
  },
  {
    name: 'doctor',
    description: 'Test the hosts and the paths between them, and name each fault',
    load: async () => (await import('../features/doctor/cli/doctor-command.ts')).fillDoctor,
  },
  {
    name: 'capture',
    description: "Capture this host's traffic, or fetch the cluster's recorded packets, as pcapng",
    load: async () => (await import('../features/diagnostics/cli/capture-command.ts')).fillCapture,
  },
  {
    name: 'flows',
    description: 'List the flows of this host, or query and follow the flows of the cluster',
    load: async () => (await import('../features/flows/cli/flows-command.ts')).fillFlows,
  },
  {
    name: 'rules',
    description: 'List the traffic rules, or explain their result for two services',
    load: async () => (await import('../features/rules/cli/rules-commands.ts')).fillRules,
  },
  {
    name: 'trace',
    description: 'Send one packet from a task, and show what each node does with it',
    load: async () => (await import('../features/diagnostics/cli/trace-command.ts')).fillTrace,
  },
  {
    name: 'endpoints',
    description: 'List the network endpoints that this node knows',
    load: async () => (await import('./host/endpoints-command.ts')).fillEndpoints,
  },
  {
    name: 'dns',
    description: 'Look up a name, or show how to set up DNS on this host',
    load: async () => (await import('./host/dns-command.ts')).fillDns,
  },
  {
    name: 'gossip',
    description: 'List gossip members and manage gossip keys',
    load: async () => (await import('./cluster/gossip-commands.ts')).fillGossip,
  },
  {
    name: 'prepare-shutdown',
    description: 'Drain this node for a reboot, until its agent starts again',
    load: async () =>
      (await import('../features/shutdown/cli/shutdown-command.ts')).fillPrepareShutdown,
  },
  {
    name: 'cleanup',
    description: 'Remove the tasks, interfaces and rules of a stopped agent; keep its state',
    load: async () => (await import('./host/cleanup-command.ts')).fillCleanup,
  },
  {
    name: 'docker-plugin',
    description: 'Register weft as a managed Docker plugin on this host',
    load: async () =>
      (await import('../features/containers/cli/docker-plugin-commands.ts')).fillDockerPlugin,
  },
  {
    name: 'cni',
    description: 'Install or remove the CNI plugin on this host',
    load: async () => (await import('../features/cni/cli/cni-commands.ts')).fillCni,
  },
  {
    name: 'dial-stdio',
    description: "Connect standard input and output to the agent's socket, for ssh://",
    load: async () => (await import('./host/dial-command.ts')).fillDialStdio,
  },
  {
    name: 'version',
    description: 'Show the versions of the client and the agent',
    load: async () => (await status()).fillVersion,
  },
];

/** CLI commands that manage nodes, networks, services, stacks, secrets and configs. */
const OBJECT_FAMILIES: readonly Family[] = [
  {
    name: 'node',
    description: 'Manage nodes',
    load: async () => (await import('./cluster/node-commands.ts')).fillNode,
  },
  {
    name: 'network',
    description: 'Manage networks',
    load: async () => (await import('./cluster/network-commands.ts')).fillNetwork,
  },
  {
    name: 'service',
    description: 'Manage services',
    load: async () => (await import('./service/service-commands.ts')).fillService,
    additions: [
      {
        after: 'rollback',
        load: async () => (await import('../features/exec/cli/service-run.ts')).addRunCommand,
      },
      {
        after: 'logs',
        load: async () => (await import('../features/exec/cli/service-exec.ts')).addExecCommand,
      },
    ],
  },
  {
    name: 'address',
    description: 'Manage floating addresses and their pools',
    load: async () => (await import('../features/addresses/cli/address-commands.ts')).fillAddress,
  },
  {
    name: 'http',
    description: 'Route HTTP requests by host name, with certificates',
    load: async () => (await import('../features/http/cli/http-commands.ts')).fillHttp,
  },
  {
    name: 'volume',
    description: 'List the volumes of services, or release their tasks',
    load: async () => (await import('../features/volumes/cli/volume-commands.ts')).fillVolume,
  },
  {
    name: 'stack',
    description: 'Manage stacks deployed from Compose files',
    load: async () => (await import('../features/stacks/cli/stack-commands.ts')).fillStack,
  },
  {
    name: 'secret',
    description: 'Manage secrets',
    load: async () => (await import('./cluster/content-commands.ts')).fillSecret,
  },
  {
    name: 'config',
    description: 'Manage configs',
    load: async () => (await import('./cluster/content-commands.ts')).fillConfig,
  },
];
