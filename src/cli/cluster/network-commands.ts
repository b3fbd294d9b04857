import { compareNames } from '../../core/natural-order.ts';
import { ipCidrContains, isIpv6Cidr, parseIpCidr } from '../../core/net/cidr.ts';
import { parseIp } from '../../core/net/ip.ts';
import { shortId } from '../../core/phrases.ts';
import type { IpamConfig, NetworkCreateRequest } from '../../protocol/docker/docker-api.ts';
import { DENY_BY_DEFAULT_OPTION } from '../../protocol/options/traffic-rules.ts';
import { isNotFound } from '../common/agent-client.ts';
import { refused, usageError } from '../common/cli-error.ts';
import { type Cli, forEachTarget, type WeftCommand } from '../common/command.ts';
import { definedFields } from '../common/defined-fields.ts';
import type { Network } from '../common/docker-types.ts';
import { filterOption, toFilters } from '../common/filters.ts';
import { commaList, flag, type Parsed, repeatable } from '../common/flags.ts';
import { ipAddress, label, nonEmpty, type Pair, pair, subnet } from '../common/values.ts';
import { RULE_WAIT_FLAGS, type WaitFlags } from '../common/wait-flags.ts';
import {
  type Column,
  INSPECT_FORMAT,
  type InspectOptions,
  inspectEach,
  labelFields,
  listFormat,
  ONLY_IDS,
  printList,
  type Row,
} from '../output/output.ts';
import { type Change, waitForChange } from '../service/change-progress.ts';
import { runWait } from '../service/wait-clock.ts';

const NETWORK_COLUMNS: readonly Column[] = [
  ['NETWORK ID', 'ID'],
  ['NAME', 'Name'],
  ['DRIVER', 'Driver'],
  ['SCOPE', 'Scope'],
];
const RAW_FIELDS = { network_id: 'ID', name: 'Name', driver: 'Driver', scope: 'Scope' };

const DEFAULT_FLAGS = [
  flag('--deny-by-default', 'Refuse the flows that no traffic rule allows'),
  flag('--trial', 'With --deny-by-default: only count the flows that it would refuse'),
];
type DefaultFlags = Parsed<typeof DEFAULT_FLAGS>;

const ATTACHABLE_FLAG = flag(
  '--attachable',
  'Allow containers that belong to no service to join the network',
);
const UPDATE_FLAGS = [ATTACHABLE_FLAG, ...DEFAULT_FLAGS];

const CREATE_FLAGS = [
  flag(
    '-d, --driver <driver>',
    `Network driver: "overlay" spans the cluster, and others, such as "bridge", belong to this host's Docker Engine`,
    nonEmpty,
    'overlay',
  ),
  flag('--ipv6', 'Enable IPv6 in addition to IPv4'),
  commaList(
    '--subnet <cidr>',
    'Subnet in CIDR format, one per address family (default: allocated from the address pool)',
    subnet,
  ),
  commaList(
    '--gateway <ip>',
    'IPv4 or IPv6 gateway for a subnet (default: its first address)',
    ipAddress,
  ),
  commaList('--ip-range <cidr>', 'Allocate addresses from this sub-range of a subnet', subnet),
  repeatable('--aux-address <name=ip>', 'Reserved address that weft does not assign', auxAddress),
  ATTACHABLE_FLAG,
  flag(
    '--internal',
    'Give the network no route out of the cluster; published ports and hosts can still reach it',
  ),
  flag('--ingress', 'Create the ingress network, which carries the traffic of published ports'),
  repeatable('--label <name=value>', 'Set a label on the network', label),
  repeatable(
    '-o, --opt <name=value>',
    'Set a driver-specific option, such as encrypted or weft.multicast=true',
    label,
  ),
  ...DEFAULT_FLAGS,
];

/**
 * Flags that matter only for networks of the Docker Engine, such as `--driver bridge`. For an
 * overlay, the manager accepts only their defaults.
 */
const ENGINE_FLAGS = [
  flag('--ipv4', 'Enable IPv4 (default: true)'),
  flag(
    '--scope <scope>',
    'Scope of the network, such as "local" for this host only (default: the scope of the driver)',
    nonEmpty,
  ),
  flag('--ipam-driver <driver>', 'Driver that manages the addresses', nonEmpty, 'default'),
  repeatable('--ipam-opt <name=value>', 'Set an option of the IPAM driver', label),
  flag('--config-only', 'Create a network that only holds a configuration for --config-from'),
  flag('--config-from <network>', 'Copy the configuration of this network', nonEmpty),
];
type CreateOptions = Parsed<typeof CREATE_FLAGS | typeof ENGINE_FLAGS>;

const LIST_FLAGS = [
  ONLY_IDS,
  listFormat(RAW_FIELDS),
  filterOption(['dangling', 'driver', 'id', 'label', 'name', 'scope', 'type']),
  flag('--no-trunc', 'Do not truncate IDs'),
];
type NetworkListOptions = Parsed<typeof LIST_FLAGS>;

const PRUNE_FLAGS = [
  filterOption(['label', 'label!', 'until'], '--filter <key=value>'),
  flag('-f, --force', 'Do not prompt for confirmation'),
];
type PruneOptions = Parsed<typeof PRUNE_FLAGS>;

export function fillNetwork(network: WeftCommand, cli: Cli): void {
  addCreateCommand(network, cli);
  addUpdateCommand(network, cli);
  network
    .command('ls')
    .alias('list')
    .description('List networks')
    .addFlags(LIST_FLAGS)
    .action((options: NetworkListOptions) => listNetworks(cli, options));
  network
    .command('inspect')
    .description('Display detailed information on one or more networks')
    .argument('<network...>', 'Name or ID')
    .addFlags(INSPECT_FORMAT)
    .option('-v, --verbose', 'Include the services and tasks of the network')
    .action((references: string[], options: InspectOptions & { readonly verbose?: boolean }) =>
      inspectEach(cli.terminal, references, options, {
        read: (reference) => cli.client().network(reference, options.verbose === true),
      }),
    );
  network
    .command('rm')
    .alias('remove')
    .description('Remove one or more networks')
    .argument('<network...>', 'Name or ID')
    .option('-f, --force', 'Do not fail if a network does not exist')
    .action((references: string[], options: { readonly force?: boolean }) =>
      forEachTarget(references, async (reference) => {
        try {
          await cli.client().removeNetwork(reference);
          cli.terminal.write(`${reference}\n`);
        } catch (error) {
          if (options.force !== true || !isNotFound(error)) throw error;
        }
      }),
    );
  network
    .command('prune')
    .description('Remove all unused networks')
    .addFlags(PRUNE_FLAGS)
    .action((options: PruneOptions) => pruneNetworks(cli, options));
}

async function pruneNetworks({ client, terminal }: Cli, options: PruneOptions): Promise<void> {
  if (options.force !== true) {
    const answer = await terminal.readLine(
      "This removes the unused networks of the cluster and of this host's Docker Engine.\n" +
        'Are you sure you want to continue? [y/N] ',
    );
    if (!/^y(?:es)?$/i.test(answer.trim())) {
      throw refused('Cannot prune networks without confirmation: expected "y" or --force');
    }
  }
  const names = await client().pruneNetworks(toFilters(options.filter));
  if (names.length > 0) terminal.write(`Deleted Networks:\n${names.join('\n')}\n\n`);
}

function addCreateCommand(network: WeftCommand, cli: Cli): void {
  network
    .command('create')
    .description('Create a network')
    .argument('<name>', 'Name of the network', nonEmpty)
    .addFlags(CREATE_FLAGS)
    .optionsGroup("Options for networks of this host's Docker Engine:")
    .addFlags(ENGINE_FLAGS)
    .action(async (name: string, options: CreateOptions) => {
      const { Id: id, Warning: warning } = await cli
        .client()
        .createNetwork(toNetworkRequest(name, options));
      if (warning) cli.terminal.writeError(`Warning: ${warning}\n`);
      cli.terminal.write(`${id ?? ''}\n`);
    });
}

function addUpdateCommand(network: WeftCommand, cli: Cli): void {
  network
    .command('update')
    .description('Make a network attachable, or change whether it denies by default')
    .argument('<network>', 'Name or ID')
    .addFlags(UPDATE_FLAGS, RULE_WAIT_FLAGS)
    .action(async (reference: string, options: Parsed<typeof UPDATE_FLAGS> & WaitFlags) => {
      const value = defaultOf(options);
      if (options.attachable === false) {
        throw usageError(
          'Cannot use --attachable=false: a network stays attachable, expected a new network',
        );
      }
      if (value === undefined && options.attachable === undefined) {
        throw usageError(
          'No change given: expected --attachable, --deny-by-default or --deny-by-default=false',
        );
      }
      const client = cli.client();
      await client.updateNetwork(reference, value, options.attachable);
      cli.terminal.write(`${reference}\n`);
      if (options.detach === true) return;
      const { Id: id = reference } = await client.network(reference);
      const change: Change = value === undefined ? {} : { protects: [id], limits: 'rules' };
      await runWait(
        client,
        cli.terminal,
        (deps) => waitForChange(deps, change),
        options.waitTimeout,
      );
    });
}

/** Returns the value of the option `weft.deny-by-default`, or undefined if no flag sets it. */
function defaultOf({ denyByDefault, trial }: DefaultFlags): string | undefined {
  if (trial !== true) return denyByDefault?.toString();
  if (denyByDefault === true) return 'trial';
  throw usageError('Cannot use --trial alone: expected --deny-by-default with it');
}

function auxAddress(text: string): Pair {
  const [name, address] = pair(text);
  return [name, ipAddress(address)];
}

function toNetworkRequest(name: string, options: CreateOptions): NetworkCreateRequest {
  const deny = defaultOf(options);
  return {
    Name: name,
    Driver: options.driver,
    EnableIPv6: options.ipv6 === true,
    Internal: options.internal === true,
    Attachable: options.attachable === true,
    Ingress: options.ingress === true,
    ...definedFields<Partial<NetworkCreateRequest>>({
      Scope: options.scope,
      EnableIPv4: options.ipv4,
      ConfigOnly: options.configOnly,
      ConfigFrom: options.configFrom === undefined ? undefined : { Network: options.configFrom },
    }),
    IPAM: {
      Driver: options.ipamDriver,
      Config: toIpamConfigs(options),
      ...(options.ipamOpt.length === 0 ? {} : { Options: Object.fromEntries(options.ipamOpt) }),
    },
    Options: {
      ...Object.fromEntries(options.opt),
      ...(deny === undefined ? {} : { [DENY_BY_DEFAULT_OPTION]: deny }),
    },
    Labels: Object.fromEntries(options.label),
  };
}

/** Builds one config per subnet, with the gateway, range and auxiliary addresses inside it. */
function toIpamConfigs(options: CreateOptions): IpamConfig[] {
  const configs: IpamConfig[] = options.subnet.map((text) => ({ Subnet: text }));
  const subnet6 = options.subnet.find((text) => isIpv6Cidr(parseIpCidr(text)));
  if (subnet6 !== undefined && options.ipv6 !== true) {
    throw usageError(`Cannot use --subnet ${subnet6}: expected --ipv6 with an IPv6 subnet`);
  }
  const place = (flag: string, given: string, address: string): number => {
    const value = parseIp(address);
    const index = options.subnet.findIndex((text) => ipCidrContains(parseIpCidr(text), value));
    if (index >= 0) return index;
    const expected =
      options.subnet.length === 0
        ? 'expected a --subnet that contains it'
        : `expected an address of ${options.subnet.join(' or ')}`;
    throw usageError(`Cannot use ${flag} ${given}: ${expected}`);
  };
  const assign = (index: number, field: 'Gateway' | 'IPRange', given: string, flag: string) => {
    const config = configs[index];
    if (config?.[field] !== undefined) {
      throw usageError(
        `Cannot use ${flag} ${given}: subnet ${config.Subnet} already has ${config[field]}, expected only one`,
      );
    }
    configs[index] = { ...config, [field]: given };
  };
  for (const gateway of options.gateway) {
    assign(place('--gateway', gateway, gateway), 'Gateway', gateway, '--gateway');
  }
  for (const range of options.ipRange) {
    const index = place('--ip-range', range, range.slice(0, range.indexOf('/')));
    assign(index, 'IPRange', range, '--ip-range');
  }
  for (const [name, address] of options.auxAddress) {
    const index = place('--aux-address', `${name}=${address}`, address);
    const config = configs[index];
    configs[index] = {
      ...config,
      AuxiliaryAddresses: { ...config?.AuxiliaryAddresses, [name]: address },
    };
  }
  return configs;
}

async function listNetworks(cli: Cli, options: NetworkListOptions): Promise<void> {
  const networks = await cli.client().networks(toFilters(options.filter));
  const rows = networks
    .map((network) => networkRow(network, options.trunc))
    .sort((a, b) => compareNames(String(a.Name), String(b.Name)));
  printList(cli.terminal, NETWORK_COLUMNS, rows, options);
}

function networkRow(network: Network, trunc: boolean): Row {
  return {
    CreatedAt: network.Created ?? '',
    Driver: network.Driver ?? '',
    IPv4: String(network.EnableIPv4 === true),
    IPv6: String(network.EnableIPv6 === true),
    ID: trunc ? shortId(network.Id ?? '') : (network.Id ?? ''),
    Internal: String(network.Internal === true),
    ...labelFields(network.Labels),
    Name: network.Name ?? '',
    Scope: network.Scope ?? '',
  };
}
