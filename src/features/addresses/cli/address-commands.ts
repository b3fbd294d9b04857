import { type Cli, forEachTarget, type WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed, repeatable } from '../../../cli/common/flags.ts';
import { nonEmpty } from '../../../cli/common/values.ts';
import {
  type Column,
  INSPECT_FORMAT,
  type InspectOptions,
  inspectEach,
  type ListOptions,
  listFormat,
  printList,
  type Row,
} from '../../../cli/output/output.ts';
import { formatPorts } from '../../../cli/output/port-list.ts';
import { runWait, type WaitDeps } from '../../../cli/service/wait-clock.ts';
import { addressSource } from '../../../cli/spec/address-flags.ts';
import type {
  AddressRequest,
  FloatingAddress,
  FloatingPool,
} from '../../../protocol/messages/floating-messages.ts';
import { PUBLISH_LABEL } from '../../../protocol/options/port-restrictions.ts';

/** Timeout of the wait for a new address's holder. The nodes usually choose one within 2 s. */
const HOLDER_TIMEOUT_MS = 15_000;

const ADDRESS_COLUMNS: readonly Column[] = [
  ['ADDRESS', 'Address'],
  ['SERVICE', 'Service'],
  ['PORTS', 'Ports'],
  ['POOL', 'Pool'],
  ['NODE', 'Node'],
  ['MESSAGE', 'Message'],
];

const POOL_COLUMNS: readonly Column[] = [
  ['NAME', 'Name'],
  ['RANGES', 'Ranges'],
  ['IN USE', 'InUse'],
  ['CONSTRAINTS', 'Constraints'],
];

const PLACEMENT_FLAGS = [
  repeatable(
    '--constraint <expression>',
    'Announce only from matching nodes, such as node.labels.edge==true',
    nonEmpty,
  ),
  flag(
    '--interface <name>',
    "Announce on this interface (default: the one on the address's subnet)",
    nonEmpty,
  ),
];
const ADD_FLAGS = [
  flag(
    '--service <service>',
    "Publish this service's ports at the address instead of on the nodes (default: the ports of all services without an address)",
    nonEmpty,
  ),
  ...PLACEMENT_FLAGS,
];
type CreateOptions = Parsed<typeof ADD_FLAGS>;

export function fillAddress(command: WeftCommand, cli: Cli): void {
  command
    .command('add')
    .alias('create')
    .description('Add a floating address, which one live node at a time announces')
    .argument('<pool|address>', 'IPv4 or IPv6 address, or a pool to take one from', addressSource)
    .addFlags(ADD_FLAGS)
    .action(async (source: string, { service, ...options }: CreateOptions) => {
      const body = {
        Address: source,
        ...(service === undefined ? {} : { Service: service }),
        ...placementOf(options),
      };
      const { Address = '' } = await cli.client().call('POST /weft/addresses', { body });
      cli.terminal.write(`${Address}\n`);
      await runWait(cli.client(), cli.terminal, (deps) => waitForHolder(deps, Address));
    });
  addCommonCommands(command, cli, {
    kind: 'address',
    plural: 'floating addresses',
    columns: ADDRESS_COLUMNS,
    toRow: addressRow,
  });
  fillPool(command.command('pool').description('Manage pools of floating addresses'), cli);
}

/** Only warns of an address without a holder, because a node that can serve it may come later. */
async function waitForHolder({ client, terminal, clock }: WaitDeps, id: string): Promise<void> {
  for (;;) {
    const { Node, Message } = await clock.patiently(() =>
      client.call('GET /weft/addresses/:id', { id }),
    );
    if (Node !== undefined) return;
    if (clock.elapsedMs < HOLDER_TIMEOUT_MS && (await clock.pause())) continue;
    terminal.writeError(`Warning: no node holds the address ${id} yet: ${Message}\n`);
    return;
  }
}

function fillPool(command: WeftCommand, cli: Cli): void {
  command
    .command('add')
    .alias('create')
    .description('Add a pool, from which services get floating addresses')
    .argument('<name>', 'Name of the pool', nonEmpty)
    .argument('<range...>', 'Subnet such as 192.0.2.96/28, or range such as 192.0.2.10-192.0.2.19')
    .addFlags(PLACEMENT_FLAGS)
    .action(async (Name: string, Ranges: string[], options: CreateOptions) => {
      const body = { Name, Ranges, ...placementOf(options) };
      await cli.client().call('POST /weft/address-pools', { body });
      cli.terminal.write(`${Name}\n`);
    });
  addCommonCommands(command, cli, {
    kind: 'pool',
    plural: 'pools',
    columns: POOL_COLUMNS,
    toRow: poolRow,
  });
}

function placementOf({
  constraint,
  interface: name,
}: CreateOptions): Pick<AddressRequest, 'Constraints' | 'Interface'> {
  return { Constraints: constraint, ...(name !== undefined && { Interface: name }) };
}

/** Addresses or pools, as `ls`, `inspect` and `rm` show them. */
interface Listing<T> {
  readonly kind: 'address' | 'pool';
  readonly plural: string;
  readonly columns: readonly Column[];
  readonly toRow: (object: T) => Row;
}

function addCommonCommands<T>(command: WeftCommand, cli: Cli, listing: Listing<T>): void {
  const { kind, plural, columns, toRow } = listing;
  const path = kind === 'pool' ? '/weft/address-pools' : '/weft/addresses';
  const noun = kind === 'pool' ? 'Name of the pool' : 'Floating address';
  command
    .command('ls')
    .alias('list')
    .description(`List ${plural}`)
    .option('-q, --quiet', `Only display ${kind === 'pool' ? 'names' : 'addresses'}`)
    .addFlags(listFormat())
    .action(async (options: ListOptions) => {
      const objects = (await cli.client().list(`GET ${path}`)) as readonly T[];
      printList(cli.terminal, columns, objects.map(toRow), options);
    });
  command
    .command('inspect')
    .description(`Display detailed information on one or more ${plural}`)
    .argument(`<${kind}...>`, noun)
    .addFlags(INSPECT_FORMAT)
    .action((references: string[], options: InspectOptions) =>
      inspectEach(cli.terminal, references, options, {
        read: (id) => cli.client().call(`GET ${path}/:id`, { id }),
      }),
    );
  command
    .command('rm')
    .alias('remove')
    .description(`Remove one or more ${plural}`)
    .argument(`<${kind}...>`, noun)
    .action((references: string[]) =>
      forEachTarget(references, async (reference) => {
        await cli.client().call(`DELETE ${path}/:id`, { id: reference });
        cli.terminal.write(`${reference}\n`);
      }),
    );
}

function addressRow(object: Partial<FloatingAddress>): Row {
  const { Address = '', Service, Ports = [], Pool = '', Node, Message = '' } = object;
  const spec = { Labels: { [PUBLISH_LABEL]: object.Restrictions ?? '' }, EndpointSpec: { Ports } };
  return {
    Address,
    ID: Address,
    Message,
    Node: Node?.Hostname ?? '',
    Pool,
    // The address has its own column.
    Ports: formatPorts(Ports, 'ingress', spec).replaceAll('*:', ''),
    Service: Service?.Name ?? '(shared)',
  };
}

function poolRow(object: Partial<FloatingPool>): Row {
  const { Name = '', Ranges = [], Constraints = [], Addresses = [] } = object;
  return {
    Constraints: Constraints.join(', '),
    ID: Name,
    InUse: String(Addresses.length),
    Name,
    Ranges: Ranges.join(', '),
  };
}
