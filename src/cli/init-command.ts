import { type Command, Option } from 'commander';
import type { InitRequest } from './api-types.ts';
import { usageError } from './cli-error.ts';
import { advertiseAddr, joinCommand, listenAddr } from './cluster-commands.ts';
import { type ClusterSettings, certExpiry, hostReach, withSettings } from './cluster-settings.ts';
import { type Cli, repeatable, type WeftCommand } from './command.ts';
import { absolutePath, secretOf } from './input-file.ts';
import { addStateOptions, STATE_FLAGS, type StateOptions, stateRequest } from './state-flags.ts';
import { unlockAdvice } from './unlock-commands.ts';
import { gossipKey, gossipLabel, integer, keyRotation, nonEmpty, port, subnet } from './values.ts';

/** The Engine API's limit: a smaller subnet holds no gateway, VIP and task. */
const SUBNET_PREFIX_MAX = 29;

interface InitOptions extends StateOptions, ClusterSettings {
  readonly advertiseAddr?: string;
  readonly listenAddr?: string;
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

/** Fills `init`. */
export function fillInit(command: WeftCommand, cli: Cli): void {
  command
    .addOption(advertiseAddr())
    .addOption(listenAddr())
    .option('--data-path-port <port>', 'UDP port of the VXLAN data path (default 4789)', port)
    .addOption(
      repeatable(
        '--default-addr-pool <cidr>',
        'Pool that networks get their subnets from (default 10.0.0.0/8, and a random fd00::/8 prefix)',
        subnet,
      ),
    )
    .option(
      '--default-addr-pool-mask-length <bits>',
      'Prefix length of IPv4 subnets (default 24; IPv6 ones are /64)',
      integer(1, SUBNET_PREFIX_MAX),
    );
  addGossipOptions(command);
  command
    .addOption(hostReach())
    .option('--autolock', 'Managers that start anew need an unlock key')
    .addOption(certExpiry());
  addStateOptions(command)
    .option('--restore <file>', 'Go on with the cluster that this backup has', nonEmpty)
    .option('--unlock-key <key>', 'What opens the backup, or - to be asked for it')
    .option('--force-new-cluster', 'Go on with this manager alone, when too few others are left')
    .action((options: InitOptions) => initCluster(cli, command, options));
}

function addGossipOptions(command: Command): void {
  command
    .addOption(onOrOff('--gossip-encryption', 'Whether gossip is encrypted'))
    .addOption(
      new Option('--gossip-profile <profile>', 'Timing of gossip (default lan)').choices([
        'lan',
        'wan',
        'local',
      ]),
    )
    .addOption(onOrOff('--gossip-compression', 'Whether gossip is compressed'))
    .option('--gossip-label <text>', 'Label of all gossip packets (default none)', gossipLabel)
    .option(
      '--gossip-key <base64>',
      'First key, of 16, 24 or 32 bytes, to share gossip with serf agents (default a random one)',
    )
    .option(
      '--gossip-key-rotation <duration>',
      'How long a key is used, 0 for ever (default 12h)',
      keyRotation,
    );
}

function onOrOff(flag: string, description: string): Option {
  return new Option(`${flag} <on|off>`, `${description} (default on)`).choices(['on', 'off']);
}

async function initCluster(cli: Cli, command: Command, options: InitOptions): Promise<void> {
  const { terminal } = cli;
  checkFlags(command, options);
  const request = await initRequest(cli, options);
  const client = cli.client();
  const nodeId = await client.initSwarm(request);
  const join = await joinCommand(cli, 'worker');
  terminal.write(
    `Cluster initialised: current node (${nodeId}) is now a manager.\n\n` +
      `To add a worker to this cluster, run the following command:\n\n    ${join}\n`,
  );
  if (request.State !== undefined) {
    terminal.write(
      '\nTo add a manager to this cluster, run "weft join-token manager" and follow the instructions.\n',
    );
  }
  if (options.autolock === true) terminal.write(`\n${unlockAdvice(await client.unlockKey())}`);
}

/** A cluster that there has been already has its settings: flags that would not count are refused. */
function checkFlags(command: Command, { restore, forceNewCluster, unlockKey }: InitOptions): void {
  const given = command.options
    .filter((option) => command.getOptionValueSource(option.attributeName()) === 'cli')
    .map(({ long }) => long ?? '');
  const refuseOthers = (flag: string, allowed: readonly string[], whose: string): void => {
    const other = given.find((name) => name !== flag && !allowed.includes(name));
    if (other === undefined) return;
    throw usageError(
      `Cannot use ${other} with ${flag}: the cluster goes on with ${whose} settings`,
    );
  };
  if (forceNewCluster === true && restore === undefined)
    refuseOthers('--force-new-cluster', [], 'its');
  if (restore !== undefined) {
    const own = ['--unlock-key', '--advertise-addr', '--listen-addr', '--force-new-cluster'];
    refuseOthers('--restore', [...own, ...STATE_FLAGS], "the backup's");
  } else if (unlockKey !== undefined) {
    throw usageError('Cannot use --unlock-key without --restore: expected a backup that it opens');
  }
}

async function initRequest({ terminal }: Cli, options: InitOptions): Promise<InitRequest> {
  const spec = withSettings({}, options);
  const gossip = gossipRequest(options);
  const state = await stateRequest(terminal, options);
  const { restore, unlockKey } = options;
  const secret =
    unlockKey === undefined ? undefined : await secretOf(terminal, unlockKey, 'unlock key');
  return {
    ...(options.listenAddr === undefined ? {} : { ListenAddr: options.listenAddr }),
    ...(options.advertiseAddr === undefined ? {} : { AdvertiseAddr: options.advertiseAddr }),
    ...(options.dataPathPort === undefined ? {} : { DataPathPort: options.dataPathPort }),
    ...(options.defaultAddrPool.length === 0 ? {} : { DefaultAddrPool: options.defaultAddrPool }),
    ...(options.defaultAddrPoolMaskLength === undefined
      ? {}
      : { SubnetSize: options.defaultAddrPoolMaskLength }),
    ...(options.forceNewCluster === undefined ? {} : { ForceNewCluster: true }),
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

/** What was said about gossip; nothing if nothing was. */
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
