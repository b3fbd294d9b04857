import { GSO_BYTES_MAX } from '../../../src/node/host-network/port-tap.ts';
import type { Lab, LabHost } from '../lab/lab.ts';
import type { InterfaceFact, NamespaceFact } from './facts.ts';

/** Pattern for routes through the agent's interfaces, on a host or in a container. */
const AGENT_ROUTE = / dev (?:weft|eth)\d+ table 4789|dev weft\d+/;
/** Default policy routing rules of every network namespace. */
const KERNEL_RULES = new Set([
  'from all lookup local',
  'from all lookup main',
  'from all lookup default',
]);
/** Pattern for the names of an endpoint's veth end and TAP on its host. */
const HOST_END = /^weft[vt][0-9a-f]{10}$/;
const SEPARATOR = '=== ';

/**
 * Shell script that prints a namespace's addresses, rules, routes and nftables table. A missing
 * table prints nothing.
 */
const SCRIPT = `
  ip -j -d addr
  echo '${SEPARATOR}rules'; ip -4 rule; ip -6 rule
  echo '${SEPARATOR}routes'; ip -4 route show table all; ip -6 route show table all
  echo '${SEPARATOR}table'; nft --stateless list table inet weft 2>/dev/null || true`;

interface Link {
  readonly ifname: string;
  readonly address?: string;
  readonly gso_max_size?: number;
  readonly linkinfo?: { readonly info_kind?: string };
  readonly addr_info: readonly { readonly local: string; readonly scope: string }[];
}

/**
 * Inspects the network namespace of a host or of one of its containers.
 *
 * @param path - Path at which this process can open the container's namespace. Omit for the host.
 * @returns undefined if the inspection fails, for example because the namespace was deleted
 */
export async function observeNamespace(
  lab: Lab,
  host: LabHost,
  path?: string,
): Promise<NamespaceFact | undefined> {
  const enter = path === undefined ? [] : ['nsenter', `--net=${path}`, '--'];
  try {
    return readNamespace((await lab.exec(host, [...enter, 'sh', '-c', SCRIPT])).stdout);
  } catch {
    return undefined;
  }
}

/** Parses the output of {@link SCRIPT}. */
export function readNamespace(text: string): NamespaceFact {
  const [links = '[]', rules = '', routes = '', table = ''] = text.split(
    new RegExp(`^${SEPARATOR}\\w+\n`, 'm'),
  );
  const all = JSON.parse(links) as readonly Link[];
  return {
    interfaces: all.filter(isOverlayInterface).map(interfaceOf),
    hostEnds: all.map(({ ifname }) => ifname).filter((name) => HOST_END.test(name)),
    rules: linesOf(rules)
      .map((line) => line.replace(/^\d+:\s*/, ''))
      .filter((rule) => !KERNEL_RULES.has(rule)),
    routes: linesOf(routes).filter((line) => AGENT_ROUTE.test(line)),
    table: linesOf(table),
  };
}

/** Checks for a TAP or a veth of weft. The engine's own veths keep the default GSO size. */
function isOverlayInterface({ ifname, linkinfo, gso_max_size }: Link): boolean {
  if (HOST_END.test(ifname)) return false;
  return linkinfo?.info_kind === 'tun' || gso_max_size === GSO_BYTES_MAX;
}

function interfaceOf({ ifname, address = '', addr_info }: Link): InterfaceFact {
  const addresses = addr_info.filter(({ scope }) => scope !== 'link').map(({ local }) => local);
  return { name: ifname, mac: address, addresses };
}

function linesOf(text: string): string[] {
  return text.split('\n').flatMap((line) => (line.trim() === '' ? [] : [line.trim()]));
}
