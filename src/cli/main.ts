import { hostname } from 'node:os';
import { agentFamily, runRealAgent } from './agent-main.ts';
import type { WeftCommand } from './common/command.ts';
import { escapingTerminal, type ProcessTerminal, processTerminal } from './common/terminal.ts';
import type { RunAgent } from './host/agent-command.ts';
import { createProgram, type Family, runProgram } from './program.ts';

/** Runs `argv`, which lacks the interpreter and the script, and sets the exit code. */
export async function runProcess(
  argv: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
): Promise<void> {
  process.exitCode = await main(argv, processTerminal(env, hostname()));
}

/** Runs `argv` with all commands. See {@link runProgram}. */
export async function main(
  argv: readonly string[],
  processTerminal: ProcessTerminal,
  runAgent: RunAgent = runRealAgent,
): Promise<number> {
  return await runProgram(argv, processTerminal, listFamilies(runAgent));
}

/** Returns the command `weft` with all its subcommands and flags defined. */
export async function commandTree(terminal: ProcessTerminal): Promise<WeftCommand> {
  const { program, load } = createProgram(escapingTerminal(terminal), listFamilies(runRealAgent));
  for (const command of program.commands) await load(command);
  return program;
}

function listFamilies(runAgent: RunAgent): readonly Family[] {
  return [agentFamily(runAgent), ...CLUSTER_FAMILIES, ...HOST_FAMILIES, ...OBJECT_FAMILIES];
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
