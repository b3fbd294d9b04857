// Lists the objects in a host's kernel that a workload can add. Each has only the fields that
// identify it, and that neither a reboot nor a second join changes.
import { GUARD_TABLE } from '../../src/io/nftables/forward-guard-rules.ts';
import { HOST_DEVICE } from '../../src/node/host-network/host-interface.ts';
import type { Lab, LabHost } from '../support/lab/lab.ts';

type Fields = Readonly<Record<string, unknown>>;

/** First of the ports that the kernel chooses (`ip_local_port_range`). */
const EPHEMERAL_PORT_MIN = 32_768;
/** Bridge that the engine creates for its first container on an overlay, and then keeps. */
const ENGINE_BRIDGE = 'docker_gwbridge';

/** Returns one text per object. Equal objects have equal texts. */
export async function listKernelObjects(lab: Lab, host: LabHost): Promise<string[]> {
  const run = async (command: string) => (await lab.exec(host, command.split(' '))).stdout;
  const ip = async (words: string) => JSON.parse(await run(`ip -json ${words}`)) as Fields[];
  const objects: Fields[] = [];
  /** The node's address of each family on the ingress network. A join assigns new ones. */
  const own = new Map<unknown, unknown>();
  for (const { ifname, addr_info } of await ip('address')) {
    if (ifname === ENGINE_BRIDGE) continue;
    objects.push({ interface: ifname });
    for (const { local, family } of addr_info as Fields[]) {
      if (isAutomatic(local)) continue;
      objects.push({ address: local, ifname });
      if (ifname === HOST_DEVICE) own.set(family, local);
    }
  }
  for (const family of [4, 6]) {
    for (const rule of await ip(`-${family} rule`)) {
      // A jump over weft's rules depends only on the host's uplinks.
      if (rule.table !== undefined) objects.push({ rule, family });
    }
    for (const { dst, dev, table } of await ip(`-${family} route show table all`)) {
      if (!isAutomatic(dst) && dev !== ENGINE_BRIDGE) objects.push({ route: dst, dev, table });
    }
  }
  const { nftables } = JSON.parse(await run('nft --json --stateless list ruleset')) as {
    readonly nftables: readonly Readonly<Record<string, Fields>>[];
  };
  const firewall = nftables
    .flatMap(firewallObjectsOf)
    // The guard depends only on who enables forwarding first at a boot: weft or the engine.
    .filter(({ table }) => String(table).startsWith('weft') && table !== GUARD_TABLE);
  const sockets = (await run('ss -Hlntu')).split('\n').filter(Boolean).map(socketOf);
  const mask = (_: string, value: unknown) =>
    [...own.values()].includes(value) ? 'own' : withoutEngineBridge(value);
  return [...objects, ...firewall, ...sockets].map((one) => JSON.stringify(one, mask));
}

/** Takes that bridge out of a rule's set of the engine's bridges. nft prints a single name without a set. */
function withoutEngineBridge(value: unknown): unknown {
  const { set } = (value ?? {}) as Fields;
  if (!Array.isArray(set)) return value;
  const others = set.filter((name) => name !== ENGINE_BRIDGE);
  return others.length === 1 ? others[0] : { set: others };
}

/** Checks for the link-local and multicast addresses that IPv6 gives each interface with a carrier. */
function isAutomatic(address: unknown): boolean {
  return /^(fe80|ff00)::/.test(String(address));
}

function firewallObjectsOf({ rule, set, map }: Readonly<Record<string, Fields>>): Fields[] {
  if (rule !== undefined) return [{ table: rule.table, chain: rule.chain, rule: rule.expr }];
  const { table, name, elem = [] } = set ?? map ?? {};
  return (elem as unknown[]).map((element) => ({ table, set: name, element }));
}

function socketOf(line: string): Fields {
  const [socket, , , , local = ''] = line.split(/\s+/);
  const colon = local.lastIndexOf(':');
  const port = Number(local.slice(colon + 1));
  return { socket, address: local.slice(0, colon), port: port < EPHEMERAL_PORT_MIN ? port : 'any' };
}
