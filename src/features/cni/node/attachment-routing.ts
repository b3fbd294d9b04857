/** Routes, routing rules and nftables rules of an interface that the CNI plugin requests. */
import { cidrOfOne } from '../../../core/net/cidr.ts';
import { formatIp, type Ip, isIpv6 } from '../../../core/net/ip.ts';
import {
  type InterfaceFamily,
  renderAttachmentRuleset,
} from '../../../io/nftables/attachment-ruleset.ts';
import {
  ANSWER_TABLE,
  acceptClients,
  enableLoopback,
  loadUdpReplies,
  runNft,
} from '../../../io/nftables/container-rules.ts';
import { renderTableRemoval } from '../../../io/nftables/nft-syntax.ts';
import { ignoring } from '../../../io/routing/netlink.ts';
import {
  addRule,
  defaultVia,
  deleteRule,
  deleteSourceRules,
  familyOf,
  MAIN_TABLE,
  type RoutingRule,
  replaceRoute,
  setSourceRules,
} from '../../../io/routing/route-changes.ts';
import { readRoutingState } from '../../../io/routing/routing-state.ts';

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
  await acceptClients(netnsPath, device);
  await enableLoopback(
    netnsPath,
    families.some(({ address }) => isIpv6(address)),
  );
  for (const { address, subnet, gateway } of families) {
    await replaceRoute({ subnet, index, table: number, isGlobal: true }, netnsPath);
    await replaceRoute({ ...defaultVia(gateway), index, table: number }, netnsPath);
    await setSourceRules(netnsPath, address, [{ table: number, priority: ANSWER_TABLE }]);
    await addRule(gatewayRule(gateway), netnsPath, { mayRepeat: true });
    if (!hasDefaultRoutes) continue;
    await replaceRoute(
      { ...defaultVia(gateway), index, table: MAIN_TABLE, metric: number },
      netnsPath,
    );
  }
  await loadUdpReplies(netnsPath, { index, families, routingTable: number }, (replies) =>
    renderAttachmentRuleset({ ...routing, zone: number }, replies),
  );
}

/** Removes the rules of {@link addRouting} that exist. The routes vanish with their interface. */
export async function removeRouting(
  netnsPath: string,
  { table, families }: Pick<AttachmentRouting, 'table' | 'families'>,
): Promise<void> {
  for (const { address, gateway } of families) {
    await deleteSourceRules(netnsPath, address);
    await deleteRule(gatewayRule(gateway), netnsPath).catch(ignoring('ENOENT'));
  }
  await runNft(netnsPath, renderTableRemoval(table));
}

/** Names the parts that {@link addRouting} added and that the kernel no longer has. */
export async function missingRouting(
  netnsPath: string,
  { device, index, table, families, hasDefaultRoutes }: AttachmentRouting,
): Promise<readonly string[]> {
  const number = routingNumberOf(index);
  const { rules, routes } = await readRoutingState(device, ({ prefix }) => prefix === 0, netnsPath);
  const missing: string[] = [];
  for (const { address, gateway } of families) {
    if (!rules.some((rule) => rule.from?.address === address && rule.table === number)) {
      missing.push(`the routing rule for ${formatIp(address)}`);
    }
    for (const wanted of hasDefaultRoutes ? [MAIN_TABLE, number] : [number]) {
      if (routes.some((route) => route.via === gateway && route.table === wanted)) continue;
      const name = wanted === MAIN_TABLE ? 'main' : wanted;
      missing.push(`the default route via ${formatIp(gateway)} in table ${name}`);
    }
  }
  const listed = await runNft(netnsPath, 'list tables inet');
  if (!listed.split(/\s/).includes(table)) missing.push(`the nftables table inet ${table}`);
  return missing;
}

/** Returns the rule that selects the main table for the packets to a gateway. */
function gatewayRule(gateway: Ip): RoutingRule {
  const to = cidrOfOne(gateway);
  return { family: familyOf(gateway), to, table: MAIN_TABLE, priority: GATEWAY_PRIORITY };
}
