import type { Command } from 'commander';
import { SENT_BACKUP_BYTES_MAX } from '../../protocol/backup-limit.ts';
import { ENCRYPTION_OPTION } from '../../protocol/options/cluster-labels.ts';
import type { InitRequest } from '../common/api-types.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { definedFields } from '../common/defined-fields.ts';
import { choice, commaList, flag, type Parsed } from '../common/flags.ts';
import { agentPath, readInputFile, secretOf } from '../common/input-file.ts';
import {
  gossipKey,
  gossipLabel,
  integer,
  keyRotation,
  nonEmpty,
  port,
  subnet,
} from '../common/values.ts';
import { ADVERTISE_ADDR, DATA_PATH_ADDR, joinAdvice, LISTEN_ADDR } from './cluster-commands.ts';
import {
  AVAILABILITY,
  CERT_EXPIRY,
  SWARM_FLAGS,
  SWITCH_FLAGS,
  withSettings,
} from './cluster-settings.ts';
import { reportEncryption } from './encryption-reports.ts';
import { reportAssumedNat } from './nat-report.ts';
import { STATE_FLAGS, stateRequest } from './state-flags.ts';
import { unlockAdvice } from './unlock-commands.ts';

/** As in the Engine API. A smaller subnet cannot hold a gateway, a VIP and a task. */
const SUBNET_PREFIX_MAX = 29;

const INIT_FLAGS = [
  ADVERTISE_ADDR,
  LISTEN_ADDR,
  AVAILABILITY,
  DATA_PATH_ADDR,
  flag(
    '--data-path-port <port>',
    "UDP port for VXLAN traffic (default: the agent's --data-path-port, normally 4789)",
    port,
  ),
  commaList(
    '--default-addr-pool <cidr>',
    'Address pool for the subnets of networks (default: 10.0.0.0/8 and a random prefix in fd00::/8)',
    subnet,
  ),
  flag(
    '--default-addr-pool-mask-length <bits>',
    'Prefix length of IPv4 subnets from the pool; IPv6 subnets are always /64 (default: 24)',
    integer(1, SUBNET_PREFIX_MAX),
  ),
  choice('--gossip-encryption <on|off>', 'Encrypt gossip traffic (default: on)', ['on', 'off']),
  choice(
    '--gossip-profile <profile>',
    'Timing of gossip and failure detection: "wan" is slower than "lan", and "local" is faster (default: lan)',
    ['lan', 'wan', 'local'],
  ),
  choice('--gossip-compression <on|off>', 'Compress gossip traffic (default: on)', ['on', 'off']),
  flag(
    '--gossip-label <text>',
    'Label that every gossip packet must carry (default: none)',
    gossipLabel,
  ),
  flag(
    '--gossip-key <base64>',
    'Initial gossip key of 16, 24 or 32 bytes, for sharing with serf agents (default: random)',
  ),
  flag(
    '--gossip-key-rotation <duration>',
    'Interval between gossip key rotations; 0 disables rotation (default: 12h)',
    keyRotation,
  ),
  ...SWITCH_FLAGS,
  flag('--autolock', 'Require an unlock key when a manager restarts'),
  CERT_EXPIRY,
  ...SWARM_FLAGS,
  ...STATE_FLAGS,
  flag(
    '--restore <file>',
    'Restore the cluster from this backup; "-" reads standard input',
    nonEmpty,
  ),
  flag(
    '--passphrase <text>',
    'Passphrase or unlock key of the backup; "-" prompts for it, or with "--restore -" reads the first line',
  ),
  flag('--unlock-key <key>', 'Same as --passphrase').conflicts('passphrase'),
  flag('--force-new-cluster', 'Recover from a lost quorum, with this node as the only manager'),
];
type InitOptions = Parsed<typeof INIT_FLAGS>;
const SECRET_FLAGS = ['--passphrase', '--unlock-key'];

export function fillInit(command: WeftCommand, cli: Cli): void {
  command.addFlags(INIT_FLAGS).action((options: InitOptions) => initCluster(cli, command, options));
}

async function initCluster(cli: Cli, command: Command, options: InitOptions): Promise<void> {
  const { terminal } = cli;
  checkFlags(command, options);
  const request = await initRequest(cli, options);
  const client = cli.client();
  const nodeId = await client.initSwarm(request);
  const join = await joinAdvice(cli, 'worker');
  terminal.write(`Cluster initialized: current node (${nodeId}) is now a manager.\n\n${join}`);
  if (request.State !== undefined) {
    terminal.write(
      '\nTo add a manager to this cluster, run "weft join-token manager" and follow the instructions.\n',
    );
  }
  if (options.autolock === true) terminal.write(`\n${unlockAdvice(await client.unlockKey())}`);
  if (options.restore !== undefined) {
    terminal.writeError(
      'Warning: If nodes joined after the backup, join them again before you deploy. Until then, the cluster does not know their volumes, so a task could start on another node with an empty one.\n',
    );
  }
  await reportAssumedNat(cli, options);
  await reportEncryption(cli, request.Spec?.Labels?.[ENCRYPTION_OPTION.label]);
}

/**
 * Rejects flags that `--force-new-cluster` or `--restore` would ignore, because the recovered
 * cluster keeps its settings. Also rejects a backup's secret without `--restore`.
 */
function checkFlags(command: Command, { restore, forceNewCluster }: InitOptions): void {
  const given = command.options
    .filter((option) => command.getOptionValueSource(option.attributeName()) === 'cli')
    .filter((option) => command.getOptionValue(option.attributeName()) !== false)
    .map(({ long }) => long ?? '');
  const refuseOthers = (mode: string, allowed: readonly string[], owner: string): void => {
    const other = given.find((name) => name !== mode && !allowed.includes(name));
    if (other === undefined) return;
    throw usageError(`Cannot use ${other} with ${mode}: the cluster keeps ${owner} settings`);
  };
  if (forceNewCluster === true && restore === undefined)
    refuseOthers('--force-new-cluster', [], 'its');
  const secretFlag = given.find((name) => SECRET_FLAGS.includes(name));
  if (restore !== undefined) {
    const own = [...SECRET_FLAGS, '--advertise-addr', '--listen-addr', '--force-new-cluster'];
    refuseOthers(
      '--restore',
      [...own, ...STATE_FLAGS.map(({ long = '' }) => long)],
      "the backup's",
    );
  } else if (secretFlag !== undefined) {
    throw usageError(`Cannot use ${secretFlag} without --restore: expected a backup to decrypt`);
  }
}

async function initRequest(cli: Cli, options: InitOptions): Promise<InitRequest> {
  const { terminal } = cli;
  const spec = withSettings({}, options);
  const gossip = gossipRequest(options);
  const state = await stateRequest(terminal, options);
  const restore = await restoreRequest(cli, options);
  return {
    ...definedFields({
      ListenAddr: options.listenAddr,
      AdvertiseAddr: options.advertiseAddr,
      Availability: options.availability,
      DataPathAddr: options.dataPathAddr,
      DataPathPort: options.dataPathPort,
      SubnetSize: options.defaultAddrPoolMaskLength,
    }),
    ...(options.defaultAddrPool.length === 0 ? {} : { DefaultAddrPool: options.defaultAddrPool }),
    ...(options.forceNewCluster === true ? { ForceNewCluster: true } : {}),
    ...(Object.keys(spec).length === 0 ? {} : { Spec: spec }),
    ...definedFields({
      State: state,
      Restore: restore,
      Gossip: gossip,
    }),
  };
}

async function restoreRequest(
  cli: Cli,
  { restore, passphrase, unlockKey }: InitOptions,
): Promise<InitRequest['Restore']> {
  const { terminal } = cli;
  if (restore === undefined) return undefined;
  const given = passphrase ?? unlockKey;
  if (restore !== '-') {
    const what = passphrase === undefined ? 'unlock key' : 'passphrase';
    const Secret = given && (await secretOf(terminal, given, what));
    return { Path: agentPath(cli, restore), ...definedFields({ Secret }) };
  }
  const hasInput = terminal.redirectedInput() !== undefined;
  const bytes = hasInput ? await readInputFile(terminal, '-', SENT_BACKUP_BYTES_MAX) : undefined;
  const input = new TextDecoder().decode(bytes);
  if (input === '') {
    throw refused(
      'Cannot restore from standard input: expected a backup from a file or a pipe, and -i for "kubectl exec"',
    );
  }
  if (given !== '-') return { Content: input, ...definedFields({ Secret: given }) };
  const start = input.indexOf('\n') + 1;
  return { Content: input.slice(start), Secret: input.slice(0, start).trim() };
}

function gossipRequest(options: InitOptions): InitRequest['Gossip'] {
  const { gossipEncryption, gossipCompression } = options;
  const key =
    options.gossipKey === undefined ? undefined : gossipKey(options.gossipKey, '--gossip-key');
  if (key !== undefined && gossipEncryption === 'off') {
    throw usageError('Cannot use --gossip-key with --gossip-encryption off: expected one of them');
  }
  return definedFields({
    Encryption: gossipEncryption && gossipEncryption === 'on',
    Profile: options.gossipProfile,
    Compression: gossipCompression && gossipCompression === 'on',
    Label: options.gossipLabel,
    Key: key,
    KeyRotation: options.gossipKeyRotation,
  });
}
