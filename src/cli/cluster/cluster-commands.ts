import { Argument, InvalidArgumentError } from 'commander';
import { formatHostPort } from '../../core/net/ip.ts';
import type { SwarmJoinRequest } from '../../protocol/docker/docker-api.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import { parseBoolean } from '../../protocol/options/host-config-values.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { choice, flag, type Parsed, withoutDefault } from '../common/flags.ts';
import {
  addressOrInterface,
  hostAndPort,
  managerAddress,
  nonEmpty,
  parseHostAndPort,
  parseListenAddress,
} from '../common/values.ts';
import {
  AVAILABILITY,
  CERT_EXPIRY,
  type ClusterSettings,
  SWARM_FLAGS,
  SWITCH_FLAGS,
  withSettings,
} from './cluster-settings.ts';
import { waitForEncryption, warnOfPlaintext } from './encryption-reports.ts';
import { reportAssumedNat } from './nat-report.ts';
import { unlockAdvice } from './unlock-commands.ts';

export const ADVERTISE_ADDR = flag(
  '--advertise-addr <ip|interface>',
  "Address advertised to other nodes (default: the agent's --advertise-addr)",
  addressOrInterface,
);

export const LISTEN_ADDR = flag(
  '--listen-addr <host:port>',
  "Address or interface on which this node listens as a manager; behind NAT, its local address if it has several. The port is optional (default: the agent's --listen-addr)",
  (text) => (parseListenAddress(text) === undefined ? hostAndPort(text) : text),
);

export const DATA_PATH_ADDR = flag(
  '--data-path-addr <ip|interface>',
  'Address for VXLAN traffic; must be the advertised or the local address',
  addressOrInterface,
);

const JOIN_FLAGS = [
  flag(
    '--token <token>',
    'Join token of the cluster, from "weft join-token" (required)',
    nonEmpty,
  ).makeOptionMandatory(),
  ADVERTISE_ADDR,
  LISTEN_ADDR,
  DATA_PATH_ADDR,
  AVAILABILITY,
  flag('--skip-port-test', 'Join even if the manager cannot reach the ports of this host'),
];
type JoinOptions = Parsed<typeof JOIN_FLAGS> & { readonly token: string };

const AUTOLOCK = choice(
  '--autolock [true|false]',
  'Require an unlock key when a manager restarts',
  ['true', 'false'],
)
  .argParser(trueOrFalse)
  .preset('true');

export function fillUpdate(command: WeftCommand, cli: Cli): void {
  command
    .addFlags([...SWARM_FLAGS, AUTOLOCK, CERT_EXPIRY, ...SWITCH_FLAGS].map(withoutDefault))
    .explain({
      help: 'A setting that you omit keeps its value. "weft init --help" shows the defaults.',
    })
    .action((settings: ClusterSettings) => updateCluster(cli, settings));
}

function trueOrFalse(text: string): boolean {
  const value = parseBoolean(text);
  if (value === undefined) throw new InvalidArgumentError('expected one of true, false');
  return value;
}

async function updateCluster(cli: Cli, settings: ClusterSettings): Promise<void> {
  if (Object.keys(settings).length === 0) {
    throw usageError(
      'Cannot update the cluster: no flag was given, expected --autolock, --cert-expiry or --host-reach, for example',
    );
  }
  const client = cli.client();
  const swarm = await client.swarm();
  await client.updateSwarm(swarm, withSettings(swarm.Spec ?? {}, settings));
  cli.terminal.write('Cluster updated.\n');
  const wasLocked = swarm.Spec?.EncryptionConfig?.AutoLockManagers === true;
  if (settings.autolock === true && !wasLocked) {
    cli.terminal.write(`\n${unlockAdvice(await client.unlockKey())}`);
  }
  if (settings.encryption !== undefined)
    await waitForEncryption(cli, swarm.ID ?? '', settings.encryption);
}

export function fillJoin(command: WeftCommand, cli: Cli): void {
  command
    .argument('<host:port>', `Address of a manager (default port: ${MANAGER_PORT})`, managerAddress)
    .addFlags(JOIN_FLAGS)
    .action((address: string, options: JoinOptions) => joinCluster(cli, address, options));
}

export function fillLeave(command: WeftCommand, cli: Cli): void {
  command
    .option(
      '-f, --force',
      'Leave even if this node is a manager. If it is the last manager, the cluster is deleted',
    )
    .action(async (options: { readonly force?: boolean }) => {
      await cli.client().leaveSwarm(options.force === true);
      cli.terminal.write('Node left the cluster.\n');
    });
}

const TOKEN_FLAGS = [
  flag('--rotate', 'Replace the join token. Nodes in the cluster are not affected'),
  flag('-q, --quiet', 'Only display the token'),
];
type TokenOptions = Parsed<typeof TOKEN_FLAGS>;

export function fillJoinToken(command: WeftCommand, cli: Cli): void {
  command
    .addArgument(new Argument('<role>', 'Role of the new node').choices(['worker', 'manager']))
    .addFlags(TOKEN_FLAGS)
    .action((role: 'worker' | 'manager', options: TokenOptions) =>
      showJoinToken(cli, role, options),
    );
}

async function joinCluster(cli: Cli, address: string, options: JoinOptions): Promise<void> {
  const client = cli.client();
  const request: SwarmJoinRequest = {
    JoinToken: options.token,
    RemoteAddrs: [address],
    ...(options.listenAddr === undefined ? {} : { ListenAddr: options.listenAddr }),
    ...(options.advertiseAddr === undefined ? {} : { AdvertiseAddr: options.advertiseAddr }),
    ...(options.dataPathAddr === undefined ? {} : { DataPathAddr: options.dataPathAddr }),
    ...(options.availability === undefined ? {} : { Availability: options.availability }),
    ...(options.skipPortTest === true ? { SkipPortTest: true } : {}),
  };
  const before = await client.call('GET /weft/status').catch(() => undefined); // The join reports a failure.
  if (before?.cluster?.isRemoved) {
    cli.terminal.writeError(
      'This node was removed from its cluster. Waiting for its tasks to stop, within their grace periods.\n',
    );
  }
  await client.joinSwarm(request);
  // Read this node's role from the agent's status, because a worker does not serve Docker's /info.
  const { node, cluster } = await client.call('GET /weft/status');
  cli.terminal.write(`This node joined a cluster as a ${node?.role ?? 'worker'}.\n`);
  await reportAssumedNat(cli, options);
  warnOfPlaintext(cli.terminal, cluster);
}

async function showJoinToken(
  cli: Cli,
  role: 'worker' | 'manager',
  { rotate, quiet }: TokenOptions,
): Promise<void> {
  const { terminal } = cli;
  if (rotate === true) {
    const client = cli.client();
    const swarm = await client.swarm();
    const token = role === 'worker' ? 'WorkerToken' : 'ManagerToken';
    await client.updateSwarm(swarm, swarm.Spec ?? {}, token);
    if (quiet !== true) terminal.write(`Successfully rotated ${role} join token.\n\n`);
  }
  if (quiet === true) {
    terminal.write(`${await joinToken(cli, role)}\n`);
    return;
  }
  terminal.write(`${await joinAdvice(cli, role)}\n`);
}

/** Explains how another host joins through this manager. */
export async function joinAdvice(cli: Cli, role: 'worker' | 'manager'): Promise<string> {
  const token = await joinToken(cli, role);
  const { Swarm: swarm } = await cli.client().info();
  const self = swarm?.RemoteManagers?.find((manager) => manager.NodeID === swarm.NodeID);
  const address = self?.Addr ?? formatHostPort(swarm?.NodeAddr || 'MANAGER-ADDRESS', MANAGER_PORT);
  const command = (manager: string) => `\n\n    weft join --token ${token} ${manager}\n`;
  const advice = `To add a ${role} to this cluster, run the following command:${command(address)}`;
  if (swarm?.LocalAddr === undefined) return advice;
  const local = formatHostPort(swarm.LocalAddr, parseHostAndPort(address)?.port ?? MANAGER_PORT);
  return (
    `${advice}\nThis manager is behind NAT. A host at its site uses the local address:${command(local)}` +
    '\nEach host behind NAT also needs "--advertise-addr OUTER-ADDRESS --listen-addr LOCAL-ADDRESS".\n'
  );
}

async function joinToken(cli: Cli, role: 'worker' | 'manager'): Promise<string> {
  const { JoinTokens: tokens } = await cli.client().swarm();
  const token = role === 'worker' ? tokens?.Worker : tokens?.Manager;
  if (token === undefined) {
    throw refused(
      `Cannot show a ${role} token: the agent returned none, run this command on a manager`,
    );
  }
  return token;
}
