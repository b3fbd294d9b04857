import { networkInterfaces } from 'node:os';
import { isDeepStrictEqual } from 'node:util';
import type { Log } from '../../core/capabilities.ts';
import { parseCidr } from '../../core/net/address.ts';
import {
  type IpCidr,
  ipCidrContains,
  isSameFamily,
  isUnspecified,
  parseCidrOrIp,
} from '../../core/net/cidr.ts';
import { formatIp, type Ip, isIpv6, parseIp } from '../../core/net/ip.ts';
import { Serial } from '../../core/serial.ts';
import { formatRestriction } from '../../protocol/options/port-restrictions.ts';
import { readOwnSysctl, type Sysctls, writeSysctls } from '../linux/sysctls.ts';
import { type RunCommand, runCommand } from '../process.ts';
import { type FlowEnds, forgetUdpFlows, type TrackedFlow } from '../routing/conntrack.ts';
import {
  ROUTE_MARKS_TABLE,
  type RouteMarks,
  renderRouteMarks,
  routeMarkSets,
} from '../routing/route-marks.ts';
import { readNftCounters, readNftElements } from './nft-reader.ts';
import { NftTable } from './nft-table.ts';
import {
  type FastPathVtep,
  forwardDropChains,
  renderPublishedPorts,
  type Uplink,
} from './nftables.ts';
import {
  formatGroupPorts,
  REFUSED_SETS,
  type RestrictedGroup,
  restrictedGroups,
} from './port-restriction-rules.ts';
import {
  type ElementChange,
  type ElementSet,
  elementChanges,
  elementSets,
  type PublishedPort,
} from './published-port-elements.ts';
import { renderTcpTimeouts, TCP_TIMEOUTS_TABLE } from './tcp-timeouts.ts';

export interface PublishedPortTableOptions {
  readonly uplink: Uplink;
  /** Subnets to which DNAT forwards published ports. No host program has an address in them. */
  readonly targets: readonly IpCidr[];
  /** Input file for `nft`, which holds the whole ruleset or the last large update. */
  readonly file: string;
}

export interface PublishedPortTableDeps {
  readonly log: Log;
  /** Runs `nft` and the shell commands that change sysctls. */
  readonly run?: RunCommand;
}

/** Published ports and gateway addresses that weft's nftables table contains. */
interface Published {
  readonly ports: readonly PublishedPort[];
  readonly gateways: readonly string[];
  readonly fastPath: FastPathVtep | undefined;
  readonly floating: readonly string[];
  /** Published ports and gateway addresses, converted to elements of nftables maps and sets. */
  readonly elements: readonly ElementSet[];
  readonly restricted: readonly RestrictedGroup[];
}

/** Client that a restricted port has refused. */
export interface RefusedClient {
  readonly address: Ip;
  readonly sourcePort: number;
  readonly port: PublishedPort;
}

/** Count of the connections and packets that a restriction of published ports has refused. */
export interface PortRefusals {
  readonly service: string;
  /** Ports with the restriction, such as `8080-8082/tcp`. */
  readonly ports: string;
  readonly count: number;
}

/** Forwarding sysctl whose value another program has changed. */
export interface SettingDifference {
  /** Path of the sysctl below /proc/sys. */
  readonly setting: string;
  readonly value: string;
}

const LOOPBACK = parseCidr('127.0.0.0/8');

/**
 * Published ports of this host: the nftables table `inet weft` and the sysctls that it needs.
 *
 * After a published port changes, an established TCP connection keeps its original destination. A
 * UDP flow keeps its destination only if that destination is still correct. Other UDP flows lose
 * their conntrack entries, so the new rules apply.
 */
export class PublishedPortTable {
  readonly #log: Log;
  readonly #run: RunCommand;
  readonly #uplink: Uplink;
  readonly #targets: readonly IpCidr[];
  readonly #rules: NftTable;
  readonly #timeouts: NftTable;
  readonly #marks: NftTable;
  /** Content of table `inet weft-routes`. */
  #marked: RouteMarks | undefined;
  /** Result of the last successful update. Undefined while the kernel's table is unknown. */
  #published: Published | undefined;
  /** Counts of earlier versions of the table, by counter. BOUNDED by the restricted ports. */
  #earlierRefusals: ReadonlyMap<string, number> = new Map();
  readonly #serial = new Serial();

  constructor(
    { log, run = runCommand }: PublishedPortTableDeps,
    options: PublishedPortTableOptions,
  ) {
    const { uplink, targets, file } = options;
    this.#targets = targets;
    this.#log = log;
    this.#run = run;
    this.#uplink = uplink;
    this.#rules = new NftTable('weft', file, run);
    this.#timeouts = new NftTable(TCP_TIMEOUTS_TABLE, `${file}.timeouts`, run);
    this.#marks = new NftTable(ROUTE_MARKS_TABLE, `${file}.routes`, run);
  }

  /**
   * Lets the host interface (`weft0`) forward packets, also those of loopback clients. The
   * interface must exist.
   *
   * Logs a warning if a firewall chain drops forwarded packets by default.
   *
   * @param passed - Firewall chains to omit from the warning, because they already allow `weft0`.
   * @throws {Error} if the kernel refuses a setting
   */
  async enableForwarding(passed: readonly string[] = []): Promise<void> {
    const { device } = this.#uplink;
    await writeSysctls(settingsOf(this.#uplink));
    const dropping = forwardDropChains(await this.#run(['nft', '-j', 'list', 'chains']));
    const chains = dropping.filter((chain) => !passed.includes(chain));
    if (chains.length === 0) return;
    this.#log.warn(
      { chains, device },
      'another firewall drops forwarded packets: let the device through',
    );
  }

  /** Lists the sysctls that differ from what {@link enableForwarding} set. Starts no process. */
  settingDifferences(): readonly SettingDifference[] {
    return Object.entries(settingsOf(this.#uplink)).flatMap(([setting, expected]) => {
      const value = readOwnSysctl(setting);
      return value === undefined || value === expected ? [] : [{ setting, value }];
    });
  }

  /** Returns a message for each table that differs from the loaded one. Does not run `nft`. */
  async tableDifferences(): Promise<readonly string[]> {
    const found: string[] = [];
    await this.#serial.run(async () => {
      const tables = [
        { table: this.#rules, elements: this.#published?.elements },
        { table: this.#timeouts, elements: [] },
        { table: this.#marks, elements: this.#marked && routeMarkSets(this.#marked) },
      ];
      for (const { table, elements } of tables) {
        const difference = elements && (await table.difference(elements));
        if (difference !== undefined) found.push(`table inet ${table.name} is ${difference}`);
      }
    });
    return found;
  }

  /**
   * Extends the conntrack timeouts of half-closed TCP connections through the host interface. If
   * the kernel lacks timeout policies, only logs a warning.
   */
  async extendTimeouts(): Promise<void> {
    await this.#serial.run(async () => {
      await this.#timeouts.load(renderTcpTimeouts(this.#uplink.device)).catch((error: unknown) => {
        const message =
          'cannot extend conntrack timeouts: half-closed connections expire after a minute';
        this.#log.warn({ error: String(error) }, message);
      });
    });
  }

  /** Updates table `inet weft-routes`. Runs `nft` only for new rules. A failure changes nothing. */
  async markRoutes(marks: RouteMarks): Promise<void> {
    await this.#serial.run(async () => {
      if (!(await this.#changeMarks(marks))) await this.#marks.load(renderRouteMarks(marks));
      this.#marked = marks;
    });
  }

  /** Updates the VIPs of that table. Returns false if the whole table must be reloaded. */
  async #changeMarks(marks: RouteMarks): Promise<boolean> {
    const rulesOf = (one: RouteMarks) => ({ ...one, taskSubnets: [...one.taskSubnets.keys()] });
    const before = this.#marked;
    if (before === undefined || !isDeepStrictEqual(rulesOf(before), rulesOf(marks))) return false;
    const changes = elementChanges(routeMarkSets(before), routeMarkSets(marks));
    return await this.#tryChange(this.#marks, changes);
  }

  /**
   * Atomically replaces the set of published ports. Sends only the changed nftables elements to the
   * kernel, and runs `nft` only for large changes.
   *
   * @param ports - Complete list of published ports. Ports not in the list are unpublished.
   * @param gateways - See {@link renderPublishedPorts}.
   * @param fastPath - See {@link renderPublishedPorts}.
   * @param floating - See {@link Uplink.floating}.
   * @throws {RangeError} if a port is invalid or appears twice; the table is then unchanged
   * @throws {CommandError} if `nft` fails; the table is then unchanged
   */
  async replace(
    ports: readonly PublishedPort[],
    gateways: readonly string[] = [],
    fastPath?: FastPathVtep,
    floating: readonly string[] = [],
  ): Promise<void> {
    const elements = elementSets(this.#uplink.address6 !== undefined, ports, gateways);
    await this.#serial.run(async () => {
      const before = this.#published;
      const restricted = restrictedGroups(ports);
      const wanted = { ports, gateways, fastPath, floating, elements, restricted };
      if (!(await this.#change(wanted))) await this.#load(wanted);
      const changed = changedUdpPorts(before?.ports, ports);
      if (changed === undefined || changed.size > 0) await this.#forgetStaleFlows(changed);
    });
  }

  /** Returns the refusals of each restriction. */
  async refusals(): Promise<readonly PortRefusals[]> {
    let refusals: readonly PortRefusals[] = [];
    if (!this.hasRestrictions) return refusals;
    await this.#serial.run(async () => {
      const counts = await this.#countRefusals();
      // A restriction has one group for the host's addresses and one for the floating addresses.
      const sums = new Map<string, PortRefusals>();
      for (const group of this.#published?.restricted ?? []) {
        const labels = { service: group.service, ports: formatGroupPorts(group) };
        const key = JSON.stringify(labels);
        const count = (sums.get(key)?.count ?? 0) + (counts.get(group.name) ?? 0);
        sums.set(key, { ...labels, count });
      }
      refusals = [...sums.values()];
    });
    return refusals;
  }

  /** True if a published port has a restriction. */
  get hasRestrictions(): boolean {
    return (this.#published?.restricted.length ?? 0) > 0;
  }

  /** Lists the clients that restricted ports have refused in the last seconds. */
  async refusedClients(): Promise<readonly RefusedClient[]> {
    const elements = await readNftElements(this.#rules.name, REFUSED_SETS);
    return REFUSED_SETS.flatMap(({ protocol }, index) =>
      (elements[index] ?? []).flatMap((element) => {
        const [address = '', sourcePort, number] = element.split(' . ');
        const port = this.#published?.ports.find(
          (one) =>
            one.restriction && one.protocol === protocol && one.publishedPort === Number(number),
        );
        return port ? [{ address: parseIp(address), sourcePort: Number(sourcePort), port }] : [];
      }),
    );
  }

  async #countRefusals(): Promise<ReadonlyMap<string, number>> {
    const names = (this.#published?.restricted ?? []).map(({ name }) => name);
    const counts = names.length === 0 ? undefined : await readNftCounters(this.#rules.name);
    return new Map(
      names.map((name) => [
        name,
        (this.#earlierRefusals.get(name) ?? 0) + (counts?.get(name) ?? 0),
      ]),
    );
  }

  /** Reloads weft's tables if another program has changed or deleted them. */
  async restore(): Promise<void> {
    await this.#serial.run(async () => {
      const marked = this.#marked;
      if (marked && (await this.#marks.difference(routeMarkSets(marked))) !== undefined)
        await this.#marks.load(renderRouteMarks(marked));
      const published = this.#published;
      if (published === undefined) return;
      if ((await this.#rules.difference(published.elements)) === undefined) return;
      await this.#load(published);
      await this.#forgetStaleFlows(undefined);
    });
    if ((await this.#timeouts.difference([])) !== undefined) await this.extendTimeouts();
  }

  async #load(wanted: Published): Promise<void> {
    const { ports, gateways, fastPath, floating } = wanted;
    const uplink = { ...this.#uplink, floating };
    const refusals = await this.#countRefusals(); // Loading the table resets its counters.
    await this.#rules.load(renderPublishedPorts(uplink, ports, gateways, fastPath));
    this.#earlierRefusals = refusals;
    this.#published = wanted;
  }

  /** Updates the elements of the table. Returns false if the whole table must be reloaded. */
  async #change(wanted: Published): Promise<boolean> {
    if (this.#published === undefined) return false;
    if (!isDeepStrictEqual(this.#published.fastPath, wanted.fastPath)) return false;
    if (!isDeepStrictEqual(this.#published.floating, wanted.floating)) return false;
    if (!isDeepStrictEqual(this.#published.restricted, wanted.restricted)) return false;
    const changes = elementChanges(this.#published.elements, wanted.elements);
    if (!(await this.#tryChange(this.#rules, changes))) return false;
    this.#published = wanted;
    return true;
  }

  async #tryChange(table: NftTable, changes: readonly ElementChange[]): Promise<boolean> {
    const others = [this.#rules, this.#timeouts, this.#marks].filter((one) => one !== table);
    try {
      if (changes.length > 0) await table.change(changes, others);
      return true;
    } catch (error) {
      const fields = { table: table.name, error: String(error) };
      this.#log.warn(fields, 'cannot update an nftables table: replacing it');
      return false;
    }
  }

  /** Removes weft's tables if they exist. */
  async remove(): Promise<void> {
    await this.#serial.run(async () => {
      this.#published = undefined;
      await this.#rules.remove();
      await this.#timeouts.remove();
      this.#marked = undefined;
      await this.#marks.remove();
    });
  }

  /** Deletes the conntrack entries of stale UDP flows to `ports`, or to any port if undefined. */
  async #forgetStaleFlows(ports: ReadonlySet<number> | undefined): Promise<void> {
    const local = new Set([...localAddresses(), ...(this.#published?.floating ?? []).map(parseIp)]);
    const isStale = staleFlowTest(this.#targets, this.#published, local, ports);
    try {
      const flows = await forgetUdpFlows(ports, isStale);
      if (flows > 0) this.#log.info({ flows }, 'deleted conntrack entries of stale UDP flows');
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'UDP clients may keep an old destination');
    }
  }
}

/** Returns the sysctls that `weft0` needs. A write to `conf/all` can also change them. */
function settingsOf({ device, address6 }: Uplink): Sysctls {
  // The kernel uses the higher value, so only the loose filter can override a strict one of `all`.
  const isFiltered = readOwnSysctl('net/ipv4/conf/all/rp_filter') !== '0';
  return {
    [`net/ipv4/conf/${device}/forwarding`]: '1',
    [`net/ipv4/conf/${device}/route_localnet`]: '1',
    // Only a packet's mark leads back to the overlay.
    [`net/ipv4/conf/${device}/src_valid_mark`]: '1',
    // The data plane checks source addresses itself. These two save a route lookup per packet.
    [`net/ipv4/conf/${device}/rp_filter`]: isFiltered ? '2' : '0',
    [`net/ipv4/conf/${device}/accept_local`]: '1',
    ...(address6 !== undefined && { [`net/ipv6/conf/${device}/disable_ipv6`]: '0' }),
  };
}

/** Returns the UDP ports with a new destination or restriction. Undefined without `before`. */
function changedUdpPorts(
  before: readonly PublishedPort[] | undefined,
  now: readonly PublishedPort[],
): ReadonlySet<number> | undefined {
  if (before === undefined) return undefined;
  const udp = (ports: readonly PublishedPort[]): Map<string, number> =>
    new Map(
      ports
        .filter(({ protocol }) => protocol === 'udp')
        .map((port) => [
          [
            port.publishedPort,
            port.vip,
            port.vip6,
            port.targetPort,
            port.hostIp,
            port.restriction && formatRestriction(port.restriction),
          ].join(),
          port.publishedPort,
        ]),
    );
  const [old, next] = [udp(before), udp(now)];
  const changed = new Set<number>();
  for (const [key, port] of old) if (!next.has(key)) changed.add(port);
  for (const [key, port] of next) if (!old.has(key)) changed.add(port);
  return changed;
}

/**
 * Returns a predicate for stale UDP conntrack entries. An entry is stale if the current DNAT rules
 * would send a new flow elsewhere. Flows redirected by the operator's rules and flows that this
 * host merely routes are never stale.
 *
 * @param targets - Subnets of the addresses to which DNAT forwards published ports.
 * @param local - Addresses of this host.
 * @param changed - Ports whose flows are also stale if a restriction may forbid them.
 */
export function staleFlowTest(
  targets: readonly IpCidr[],
  published: Pick<Published, 'ports' | 'gateways'> | undefined,
  local: ReadonlySet<Ip>,
  changed?: ReadonlySet<number>,
): (flow: TrackedFlow) => boolean {
  const udp = (published?.ports ?? []).filter(({ protocol }) => protocol === 'udp');
  const ports = Map.groupBy(udp, ({ publishedPort }) => publishedPort);
  const gateways = new Set((published?.gateways ?? []).map(parseIp));
  return ({ original, reply }) => {
    const { destination, destinationPort } = original;
    const port = portAt(destination, ports.get(destinationPort) ?? []);
    const vip = isIpv6(destination) ? port?.vip6 : port?.vip;
    const wanted = vip === undefined ? undefined : parseIp(vip);
    if (reply.source !== destination) {
      if (!targets.some((subnet) => ipCidrContains(subnet, reply.source))) return false;
      const isRight = reply.source === wanted && reply.sourcePort === port?.targetPort;
      return !isRight || (changed?.has(destinationPort) === true && mayRefuse(port, original));
    }
    if (wanted === undefined || gateways.has(destination)) return false;
    const isLoopback = !isIpv6(destination) && ipCidrContains(LOOPBACK, destination);
    return isLoopback || local.has(destination);
  };
}

/** Checks whether a port's restriction may forbid a flow. Conntrack does not know the interface. */
function mayRefuse(port: PublishedPort | undefined, { source, destination }: FlowEnds): boolean {
  const { from = [], on = [] } = port?.restriction ?? {};
  if (on.length > 0 && !on.includes(formatIp(destination))) return true;
  return from.length > 0 && !from.some((text) => ipCidrContains(parseCidrOrIp(text), source));
}

/** Selects the port that the DNAT rules apply to an address, among ports of one number. */
function portAt(address: Ip, ports: readonly PublishedPort[]): PublishedPort | undefined {
  const isOpenOnAll = ({ hostIp }: PublishedPort): boolean =>
    hostIp === undefined ||
    (isUnspecified(parseIp(hostIp)) && isSameFamily(parseIp(hostIp), address));
  return (
    ports.find(({ hostIp }) => hostIp && parseIp(hostIp) === address) ?? ports.find(isOpenOnAll)
  );
}

function localAddresses(): ReadonlySet<Ip> {
  const all = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? []);
  return new Set(all.map(({ address }) => parseIp(address)));
}
