import { type Command, Option } from 'commander';
import type { NodeAvailability } from '../../core/docker-api.ts';
import { CLUSTER_SWITCHES } from '../../core/options/cluster-labels.ts';
import type { InitRequest } from '../common/api-types.ts';
import { usageError } from '../common/cli-error.ts';
import { type Cli, commaList, type WeftCommand } from '../common/command.ts';
import { absolutePath, secretOf } from '../common/input-file.ts';
import {
  gossipKey,
  gossipLabel,
  integer,
  keyRotation,
  nonEmpty,
  port,
  subnet,
} from '../common/values.ts';
import { advertiseAddr, dataPathAddr, joinCommand, listenAddr } from './cluster-commands.ts';
import { type ClusterSettings, certExpiry, settingFlag, withSettings } from './cluster-settings.ts';
import { addStateOptions, STATE_FLAGS, type StateOptions, stateRequest } from './state-flags.ts';
import { addSwarmFlags, availability, type SwarmFlags, withSwarmFlags } from './swarm-flags.ts';
import { unlockAdvice } from './unlock-commands.ts';

/**
 * Maximum prefix length of an overlay subnet, as in the Engine API. A smaller subnet cannot hold a
 * gateway, a VIP and a task.
 */
const SUBNET_PREFIX_MAX = 29;

interface InitOptions extends StateOptions, ClusterSettings, SwarmFlags {
  readonly advertiseAddr?: string;
  readonly listenAddr?: string;
  readonly availability?: NodeAvailability;
  readonly dataPathAddr?: string;
  readonly dataPathPort?: number;
  readonly defaultAddrPool: readonly string[];
  readonly defaultAddrPoolMaskLength?: number;
  readonly gossipEncryption?: 'on' | 'off';
  readonly gossipProfile?: string;
  readonly gossipCompression?: 'on' | 'off';
  readonly gossipLabel?: string;
  readonly gossipKey?: string;
  readonly gossipKeyRotation?: number;
  readonly forceNewCluster?: boolean;
  readonly restore?: string;
  readonly unlockKey?: string;
}

/** Defines `weft init`. */
export function fillInit(command: WeftCommand, cli: Cli): void {
  command
    .addOption(advertiseAddr())
    .addOption(listenAddr())
    .addOption(availability())
    .addOption(dataPathAddr())
    .option(
      '--data-path-port <port>',
      "UDP port for VXLAN traffic (default: the agent's --data-path-port, normally 4789)",
      port,
    )
    .addOption(
      commaList(
        '--default-addr-pool <cidr>',
        'Address pool for the subnets of networks (default: 10.0.0.0/8 and a random prefix in fd00::/8)',
        subnet,
      ),
    )
    .option(
      '--default-addr-pool-mask-length <bits>',
      'Prefix length of IPv4 subnets from the pool; IPv6 subnets are always /64 (default: 24)',
      integer(1, SUBNET_PREFIX_MAX),
    );
  addGossipOptions(command);
  for (const row of CLUSTER_SWITCHES) command.addOption(settingFlag(row));
  command
    .option('--autolock', 'Require an unlock key when a manager restarts')
    .addOption(certExpiry());
  addSwarmFlags(command);
  addStateOptions(command)
    .option('--restore <file>', 'Restore the cluster from this backup', nonEmpty)
    .option('--unlock-key <key>', 'Passphrase or unlock key of the backup; "-" prompts for it')
    .option('--force-new-cluster', 'Recover from a lost quorum with this manager as the only one')
    .action((options: InitOptions) => initCluster(cli, command, options));
}

function addGossipOptions(command: Command): void {
  command
    .addOption(onOrOff('--gossip-encryption', 'Encrypt gossip traffic'))
    .addOption(
      new Option(
        '--gossip-profile <profile>',
        'Timing profile for gossip and failure detection (default: lan)',
      ).choices(['lan', 'wan', 'local']),
    )
    .addOption(onOrOff('--gossip-compression', 'Compress gossip traffic'))
    .option(
      '--gossip-label <text>',
      'Label that every gossip packet must carry (default: none)',
      gossipLabel,
    )
    .option(
      '--gossip-key <base64>',
      'Initial gossip key of 16, 24 or 32 bytes, for sharing with serf agents (default: random)',
    )
    .option(
      '--gossip-key-rotation <duration>',
      'Interval between gossip key rotations; 0 disables rotation (default: 12h)',
      keyRotation,
    );
}

function onOrOff(flag: string, description: string): Option {
  return new Option(`${flag} <on|off>`, `${description} (default: on)`).choices(['on', 'off']);
}

async function initCluster(cli: Cli, command: Command, options: InitOptions): Promise<void> {
  const { terminal } = cli;
  checkFlags(command, options);
  const request = await initRequest(cli, options);
  const client = cli.client();
  const nodeId = await client.initSwarm(request);
  const join = await joinCommand(cli, 'worker');
  terminal.write(
    `Cluster initialized: current node (${nodeId}) is now a manager.\n\n` +
      `To add a worker to this cluster, run the following command:\n\n    ${join}\n`,
  );
  if (request.State !== undefined) {
    terminal.write(
      '\nTo add a manager to this cluster, run "weft join-token manager" and follow the instructions.\n',
    );
  }
  if (options.autolock === true) terminal.write(`\n${unlockAdvice(await client.unlockKey())}`);
}

/**
 * Rejects flags that `--force-new-cluster` or `--restore` would ignore, because the recovered
 * cluster keeps its settings. Also rejects `--unlock-key` without `--restore`.
 */
function checkFlags(command: Command, { restore, forceNewCluster, unlockKey }: InitOptions): void {
  const given = command.options
    .filter((option) => command.getOptionValueSource(option.attributeName()) === 'cli')
    .filter((option) => command.getOptionValue(option.attributeName()) !== false)
    .map(({ long }) => long ?? '');
  const refuseOthers = (flag: string, allowed: readonly string[], owner: string): void => {
    const other = given.find((name) => name !== flag && !allowed.includes(name));
    if (other === undefined) return;
    throw usageError(`Cannot use ${other} with ${flag}: the cluster keeps ${owner} settings`);
  };
  if (forceNewCluster === true && restore === undefined)
    refuseOthers('--force-new-cluster', [], 'its');
  if (restore !== undefined) {
    const own = ['--unlock-key', '--advertise-addr', '--listen-addr', '--force-new-cluster'];
    refuseOthers('--restore', [...own, ...STATE_FLAGS], "the backup's");
  } else if (unlockKey !== undefined) {
    throw usageError('Cannot use --unlock-key without --restore: expected a backup to decrypt');
  }
}

async function initRequest({ terminal }: Cli, options: InitOptions): Promise<InitRequest> {
  const spec = withSwarmFlags(withSettings({}, options), options);
  const gossip = gossipRequest(options);
  const state = await stateRequest(terminal, options);
  const { restore, unlockKey } = options;
  const secret =
    unlockKey === undefined ? undefined : await secretOf(terminal, unlockKey, 'unlock key');
  return {
    ...(options.listenAddr === undefined ? {} : { ListenAddr: options.listenAddr }),
    ...(options.advertiseAddr === undefined ? {} : { AdvertiseAddr: options.advertiseAddr }),
    ...(options.availability === undefined ? {} : { Availability: options.availability }),
    ...(options.dataPathAddr === undefined ? {} : { DataPathAddr: options.dataPathAddr }),
    ...(options.dataPathPort === undefined ? {} : { DataPathPort: options.dataPathPort }),
    ...(options.defaultAddrPool.length === 0 ? {} : { DefaultAddrPool: options.defaultAddrPool }),
    ...(options.defaultAddrPoolMaskLength === undefined
      ? {}
      : { SubnetSize: options.defaultAddrPoolMaskLength }),
    ...(options.forceNewCluster === true ? { ForceNewCluster: true } : {}),
    ...(Object.keys(spec).length === 0 ? {} : { Spec: spec }),
    ...(state === undefined ? {} : { State: state }),
    ...(restore === undefined
      ? {}
      : {
          Restore: {
            Path: absolutePath(terminal, restore),
            ...(secret === undefined ? {} : { Secret: secret }),
          },
        }),
    ...gossip,
  };
}

/**
 * Builds the `Gossip` field of the `POST /swarm/init` request. Omits the field if no gossip flag is
 * set.
 */
function gossipRequest(options: InitOptions): Pick<InitRequest, 'Gossip'> {
  const { gossipEncryption, gossipProfile, gossipCompression, gossipLabel: label } = options;
  const { gossipKeyRotation: rotation } = options;
  const key =
    options.gossipKey === undefined ? undefined : gossipKey(options.gossipKey, '--gossip-key');
  if (key !== undefined && gossipEncryption === 'off') {
    throw usageError('Cannot use --gossip-key with --gossip-encryption off: expected one of them');
  }
  const gossip = {
    ...(gossipEncryption === undefined ? {} : { Encryption: gossipEncryption === 'on' }),
    ...(gossipProfile === undefined ? {} : { Profile: gossipProfile }),
    ...(gossipCompression === undefined ? {} : { Compression: gossipCompression === 'on' }),
    ...(label === undefined ? {} : { Label: label }),
    ...(key === undefined ? {} : { Key: key }),
    ...(rotation === undefined ? {} : { KeyRotation: rotation }),
  };
  return Object.keys(gossip).length === 0 ? {} : { Gossip: gossip };
}
