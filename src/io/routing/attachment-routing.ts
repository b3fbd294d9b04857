/** Routes, routing rules and nftables rules of an interface that the CNI plugin requests. */
import { formatIp, isIpv6 } from '../../core/net/ip.ts';
import { runInNetns } from '../linux/run-in-netns.ts';
import { type InterfaceFamily, renderAttachmentRuleset } from '../nftables/attachment-ruleset.ts';
import { ANSWER_TABLE, acceptClients, enableLoopback } from '../nftables/container-rules.ts';
import { renderTableRemoval } from '../nftables/nft-syntax.ts';
import { runCommand } from '../process.ts';
import {
  addDestinationRule,
  deleteDestinationRule,
  deleteSourceRules,
  MAIN_TABLE,
  replaceRoute,
  replaceSubnetRoute,
  setSourceRules,
} from './route-changes.ts';

/** First number for the interfaces of a container, above the tables of Docker's containers. */
const FIRST_NUMBER = ANSWER_TABLE + 1_000;
/** Maximum count of different numbers. A conntrack zone has 16 bits. */
const NUMBERS_MAX = 50_000;

/**
 * Priority of the rule for packets to a gateway. The rule precedes the rules for source addresses,
 * because a redirected DNS query may have the source address of another network.
 */
const GATEWAY_PRIORITY = ANSWER_TABLE - 1;

export interface AttachmentRouting {
  readonly device: string;
  readonly index: number;
  /** Name of the interface's nftables table. */
  readonly table: string;
  readonly families: readonly InterfaceFamily[];
  /** True to add default routes to the main table. */
  readonly hasDefaultRoutes: boolean;
  /** Name of the interface's network. Undefined if the node serves no DNS. */
  readonly domain: string | undefined;
}

/** Returns the number of an interface's routing table and conntrack zone, and its routes' metric. */
export function routingNumberOf(index: number): number {
  return FIRST_NUMBER + (index % NUMBERS_MAX);
}

/**
 * Makes all packets from an interface's addresses leave through that interface. Also adds the
 * default routes and the nftables table.
 */
export async function addRouting(netnsPath: string, routing: AttachmentRouting): Promise<void> {
  const { device, index, families, hasDefaultRoutes } = routing;
  const number = routingNumberOf(index);
  acceptClients(netnsPath, device);
  await enableLoopback(
    netnsPath,
    families.some(({ address }) => isIpv6(address)),
  );
  for (const { address, subnet, gateway } of families) {
    await replaceSubnetRoute(netnsPath, { subnet, index, table: number });
    await replaceRoute(netnsPath, { gateway, index, table: number });
    await setSourceRules(netnsPath, [{ from: address, table: number, priority: ANSWER_TABLE }]);
    await addDestinationRule(netnsPath, gateway, GATEWAY_PRIORITY);
    if (!hasDefaultRoutes) continue;
    await replaceRoute(netnsPath, { gateway, index, table: MAIN_TABLE, metric: number });
  }
  await runIn(netnsPath, ['nft', renderAttachmentRuleset({ ...routing, zone: number })]);
}

/** Removes the rules of {@link addRouting} that exist. The routes vanish with their interface. */
export async function removeRouting(
  netnsPath: string,
  { table, families }: Pick<AttachmentRouting, 'table' | 'families'>,
): Promise<void> {
  for (const { address, gateway } of families) {
    await deleteSourceRules(netnsPath, address);
    await deleteDestinationRule(netnsPath, gateway, GATEWAY_PRIORITY);
  }
  await runIn(netnsPath, ['nft', renderTableRemoval(table)]);
}

/** Names the parts that {@link addRouting} added and that the kernel no longer has. */
export async function missingRouting(
  netnsPath: string,
  { device, index, table, families, hasDefaultRoutes }: AttachmentRouting,
): Promise<readonly string[]> {
  const number = String(routingNumberOf(index));
  const missing: string[] = [];
  for (const { address, gateway } of families) {
    const show = async (...args: string[]) =>
      await runIn(netnsPath, ['ip', isIpv6(address) ? '-6' : '-4', '-json', ...args]);
    const rules: readonly Entry[] = JSON.parse(await show('rule', 'show'));
    const routes: readonly Entry[] = JSON.parse(await show('route', 'show', 'table', 'all'));
    const [from, via] = [formatIp(address), formatIp(gateway)];
    if (!rules.some((rule) => rule.src === from && rule.table === number)) {
      missing.push(`the routing rule for ${from}`);
    }
    const tables = routes
      .filter((route) => route.dst === 'default' && route.dev === device && route.gateway === via)
      .map((route) => route.table ?? 'main');
    for (const wanted of hasDefaultRoutes ? ['main', number] : [number]) {
      if (!tables.includes(wanted)) missing.push(`the default route via ${via} in table ${wanted}`);
    }
  }
  const listed = await runIn(netnsPath, ['nft', 'list', 'tables', 'inet']);
  if (!listed.split(/\s/).includes(table)) missing.push(`the nftables table inet ${table}`);
  return missing;
}

/** Rule or route in the output of `ip -json`. */
type Entry = Readonly<Partial<Record<'src' | 'dst' | 'dev' | 'gateway' | 'table', string>>>;

/** Runs a program in a namespace, which the child process inherits from the calling thread. */
function runIn(netnsPath: string, argv: readonly string[]): Promise<string> {
  return runInNetns(netnsPath, () => runCommand(argv));
}
