import { networkInterfaces } from 'node:os';
import { parseCidr } from '../../core/address.ts';
import type { Log } from '../../core/capabilities.ts';
import { type IpCidr, ipCidrContains } from '../../core/cidr.ts';
import { type Ip, isIpv6, parseIp } from '../../core/ip.ts';
import { type RunCommand, runCommand } from '../process.ts';
import { forgetUdpFlows, type TrackedFlow } from './conntrack.ts';
import { readOwnSysctl, readSysctl, type Sysctls, writeSysctls } from './netns.ts';
import { NftTable } from './nft-table.ts';
import { forwardDropChains, renderPublishedPorts, type Uplink } from './nftables.ts';
import {
  type ElementSet,
  elementChanges,
  elementSets,
  type PublishedPort,
} from './published-port-elements.ts';
import { renderTcpTimeouts, TCP_TIMEOUTS_TABLE } from './tcp-timeouts.ts';

/** Options of a {@link PublishedPortTable}. */
export interface PublishedPortTableOptions {
  readonly uplink: Uplink;
  /** Networks that published ports lead to, and in which no program of the host has an address. */
  readonly targets: readonly IpCidr[];
  /** Path of the file that `nft` reads: the last large change, or the whole ruleset. */
  readonly file: string;
}

/** Dependencies of a {@link PublishedPortTable}. */
export interface PublishedPortTableDeps {
  readonly log: Log;
  /** Runs `nft` and the settings' shell. */
  readonly run?: RunCommand;
}

/** The ports and gateways that the rules are about. */
interface Published {
  readonly ports: readonly PublishedPort[];
  readonly gateways: readonly string[];
  /** The same as elements of the table. */
  readonly elements: readonly ElementSet[];
}

/** A setting that the kernel needs for forwarding, and that something else has changed. */
export interface SettingDifference {
  /** Path below /proc/sys. */
  readonly setting: string;
  readonly value: string;
}

const LOOPBACK = parseCidr('127.0.0.0/8');

/**
 * This host's published ports: the table `inet weft` and the kernel settings that it needs.
 *
 * An established TCP connection keeps the destination that its first packet got. So does a UDP flow whose
 * destination is still the right one; other UDP flows go by the rules again.
 */
export class PublishedPortTable {
  readonly #log: Log;
  readonly #run: RunCommand;
  readonly #uplink: Uplink;
  readonly #targets: readonly IpCidr[];
  readonly #rules: NftTable;
  readonly #timeouts: NftTable;
  /** The last successful change; undefined while the kernel's table is unknown. */
  #published: Published | undefined;
  /** The last change asked for; the next waits for it, so that the latest one wins. */
  #tail: Promise<void> = Promise.resolve();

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
  }

  /**
   * Lets the kernel forward, and answer loopback clients through the uplink, which must exist.
   * Forwarding stays on afterwards: by then something else may rely on it.
   *
   * @param passed - Chains that drop what is forwarded, but not what the uplink carries.
   * @throws {CommandError} if a setting is refused
   */
  async enableForwarding(passed: readonly string[] = []): Promise<void> {
    const { device, address6 } = this.#uplink;
    await this.#setForwarding(FORWARDING);
    await writeSysctls(settingsOf(this.#uplink), this.#run);
    if (address6 !== undefined) await this.#enableIpv6Forwarding();
    const dropping = forwardDropChains(await this.#run(['nft', '-j', 'list', 'chains']));
    const chains = dropping.filter((chain) => !passed.includes(chain));
    if (chains.length === 0) return;
    this.#log.warn(
      { chains, device },
      'another firewall drops forwarded packets: let the device through',
    );
  }

  /** Lists settings of {@link enableForwarding} that have other values. Starts no process. */
  settingDifferences(): readonly SettingDifference[] {
    const wanted: Sysctls = {
      [FORWARDING]: '1',
      ...settingsOf(this.#uplink),
      ...(this.#uplink.address6 !== undefined && { [FORWARDING6]: '1' }),
    };
    return Object.entries(wanted).flatMap(([setting, expected]) => {
      const value = readOwnSysctl(setting);
      return value === undefined || value === expected ? [] : [{ setting, value }];
    });
  }

  /** Lists weft's tables that differ from what was loaded. Starts no process. */
  async tableDifferences(): Promise<readonly string[]> {
    const found: string[] = [];
    await this.#serially(async () => {
      const tables = [
        { table: this.#rules, elements: this.#published?.elements },
        { table: this.#timeouts, elements: [] },
      ];
      for (const { table, elements } of tables) {
        const difference = elements && (await table.difference(elements));
        if (difference !== undefined) found.push(`table inet ${table.name} is ${difference}`);
      }
    });
    return found;
  }

  /**
   * Keeps half-closed connections through the uplink alive. A kernel without timeout policies is no error.
   */
  async extendTimeouts(): Promise<void> {
    await this.#serially(async () => {
      await this.#timeouts.load(renderTcpTimeouts(this.#uplink.device)).catch((error: unknown) => {
        const message = 'answers to half-closed connections are lost after a minute';
        this.#log.warn({ error: String(error) }, message);
      });
    });
  }

  /**
   * Makes `ports` the published ports, all at once: no packet ever meets half a table. Only elements that
   * differ from the last change are sent to the kernel; `nft` runs for large differences alone.
   *
   * @param ports - All of them; the ones that are missing are no longer published.
   * @param gateways - See {@link renderPublishedPorts}.
   * @throws {RangeError} if one is invalid or appears twice; nothing changes then
   * @throws {CommandError} if `nft` refuses; nothing changes then
   */
  async replace(ports: readonly PublishedPort[], gateways: readonly string[] = []): Promise<void> {
    const elements = elementSets(this.#uplink.address6 !== undefined, ports, gateways);
    await this.#serially(async () => {
      const before = this.#published;
      const wanted = { ports, gateways, elements };
      if (!(await this.#change(wanted))) await this.#load(wanted);
      const changed = changedUdpPorts(before?.ports, ports);
      if (changed === undefined || changed.size > 0) await this.#forgetStaleFlows(changed);
    });
  }

  /**
   * Loads the tables again that differ from what was loaded.
   *
   * @throws {CommandError} if `nft` refuses
   */
  async restore(): Promise<void> {
    await this.#serially(async () => {
      const published = this.#published;
      if (published === undefined) return;
      if ((await this.#rules.difference(published.elements)) === undefined) return;
      await this.#load(published);
      await this.#forgetStaleFlows(undefined);
    });
    if ((await this.#timeouts.difference([])) !== undefined) await this.extendTimeouts();
  }

  async #load(wanted: Published): Promise<void> {
    const ruleset = renderPublishedPorts(this.#uplink, wanted.ports, wanted.gateways);
    await this.#rules.load(ruleset);
    this.#published = wanted;
  }

  /** Changes elements of the table that is there. @returns whether that was possible */
  async #change(wanted: Published): Promise<boolean> {
    if (this.#published === undefined) return false;
    const changes = elementChanges(this.#published.elements, wanted.elements);
    try {
      if (changes.length > 0) await this.#rules.change(changes, [this.#timeouts]);
      this.#published = wanted;
      return true;
    } catch (error) {
      const fields = { error: String(error) };
      this.#log.warn(fields, 'table inet weft is not as weft left it: it is replaced');
      return false;
    }
  }

  /**
   * Removes the tables; does nothing when there are none.
   *
   * @throws {CommandError} if `nft` refuses
   */
  async remove(): Promise<void> {
    await this.#serially(async () => {
      this.#published = undefined;
      await this.#rules.remove();
      await this.#timeouts.remove();
    });
  }

  async #setForwarding(key: string): Promise<void> {
    const before = await readSysctl(key, this.#run);
    if (before === '1') return;
    await writeSysctls({ [key]: '1' }, this.#run);
    this.#log.info({ setting: key, before, after: '1' }, 'kernel setting changed');
  }

  async #enableIpv6Forwarding(): Promise<void> {
    // A router ignores router advertisements, and forgets the default route that it had of one, on
    // interfaces with accept_ra = 1 (linux ip-sysctl): a host that lives by them must go on.
    const keepRa = `for file in /proc/sys/net/ipv6/conf/*/accept_ra; do
      if [ "$(cat "$file")" = 1 ]; then printf 2 >"$file" || exit; fi; done`;
    if ((await readSysctl(FORWARDING6, this.#run)) !== '1') await this.#run(['sh', '-c', keepRa]);
    await this.#setForwarding(FORWARDING6);
  }

  /** @param ports - Those to look at; undefined for all. */
  async #forgetStaleFlows(ports: ReadonlySet<number> | undefined): Promise<void> {
    const isStale = staleFlowTest(this.#targets, this.#published, localAddresses());
    try {
      const flows = await forgetUdpFlows(ports, isStale);
      if (flows > 0) this.#log.info({ flows }, 'UDP flows follow the published ports');
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'UDP clients may keep an old destination');
    }
  }

  #serially(change: () => Promise<void>): Promise<void> {
    const done = this.#tail.then(change);
    this.#tail = done.catch(() => {}); // its caller is told, the next one is not held up
    return done;
  }
}

const FORWARDING = 'net/ipv4/ip_forward';
const FORWARDING6 = 'net/ipv6/conf/all/forwarding';

/** Lists the settings of the uplink alone. A write to `conf/all` can change them, too. */
function settingsOf({ device, address6 }: Uplink): Sysctls {
  return {
    [`net/ipv4/conf/${device}/forwarding`]: '1',
    [`net/ipv4/conf/${device}/route_localnet`]: '1',
    ...(address6 !== undefined && { [`net/ipv6/conf/${device}/disable_ipv6`]: '0' }),
  };
}

/** UDP ports whose destination is another one now; undefined if nobody knows what was before. */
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
          [port.publishedPort, port.vip, port.vip6, port.targetPort].join(),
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
 * Makes the test for UDP flows that do not go where a new client's would go. Flows that an administrator's
 * rules lead elsewhere are not stale, and neither are flows that this host forwards for others.
 *
 * @param targets - Networks that published ports lead to.
 * @param local - Addresses of this host.
 */
export function staleFlowTest(
  targets: readonly IpCidr[],
  published: Pick<Published, 'ports' | 'gateways'> | undefined,
  local: ReadonlySet<Ip>,
): (flow: TrackedFlow) => boolean {
  const udp = (published?.ports ?? []).filter(({ protocol }) => protocol === 'udp');
  const ports = new Map(udp.map((port) => [port.publishedPort, port]));
  const gateways = new Set((published?.gateways ?? []).map(parseIp));
  return ({ original, reply }) => {
    const { destination, destinationPort } = original;
    const port = ports.get(destinationPort);
    const vip = isIpv6(destination) ? port?.vip6 : port?.vip;
    const wanted = vip === undefined ? undefined : parseIp(vip);
    if (reply.source !== destination) {
      if (!targets.some((subnet) => ipCidrContains(subnet, reply.source))) return false;
      const isRight = reply.source === wanted && reply.sourcePort === port?.targetPort;
      return !isRight;
    }
    if (wanted === undefined || gateways.has(destination)) return false;
    const isLoopback = !isIpv6(destination) && ipCidrContains(LOOPBACK, destination);
    return isLoopback || local.has(destination);
  };
}

function localAddresses(): ReadonlySet<Ip> {
  const all = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? []);
  return new Set(all.map(({ address }) => parseIp(address)));
}
