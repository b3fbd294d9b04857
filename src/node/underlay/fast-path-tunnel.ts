import type { Log } from '../../core/capabilities.ts';
import type { Ip } from '../../core/net/ip.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import type { FastPathPrograms } from '../../dataplane/fast-path/fast-path-programs.ts';
import { readOwnSysctl } from '../../io/linux/sysctls.ts';
import { closeTap, tapName } from '../../io/linux/tap.ts';
import type { TapOpener } from '../../io/linux/tap-opener.ts';
import { readAddresses } from '../../io/routing/link-addresses.ts';
import {
  addVxlan,
  deleteLink,
  FAST_PATH_GROUP,
  getLink,
  type Link,
  listLinks,
  requireLink,
  setLink,
  silenceLink,
} from '../../io/routing/links.ts';
import {
  attachFilter,
  detachFilter,
  filterName,
  removeIdleClsact,
  setNoqueue,
  type TcHook,
} from '../../io/routing/tc-filters.ts';
import { enableLoopbackForwarding, loopbackForwarding } from './loopback-forwarding.ts';

/** Name of the VXLAN device that receives on the fast path port. */
export const VXLAN_DEVICE = 'weft-vxlan';
/** Name of the TAP that passes received frames without an entry to the packet threads. */
export const MISS_DEVICE = 'weft-miss';

/** Device, filter or sysctl of the fast path that another program has changed. */
export interface FastPathDifference {
  readonly what: 'interface' | 'setting';
  readonly detail: string;
}

export interface FastPathTunnelDeps {
  readonly log: Log;
  readonly programs: FastPathPrograms;
  readonly opener: TapOpener;
  /** Sends commands to the packet threads, once they exist. */
  readonly apply: (commands: readonly DataPlaneCommand[]) => Promise<void>;
}

export interface FastPathTunnelOptions {
  /** Advertised address of this node. */
  readonly address: Ip;
  readonly packetThreads: number;
}

/**
 * Kernel objects that carry the fast path between hosts: two devices, the filter on the underlay
 * interface and one sysctl. All survive the agent. Calls must not overlap.
 */
export class FastPathTunnel {
  readonly #deps: FastPathTunnelDeps;
  readonly #options: FastPathTunnelOptions;
  #miss: { readonly fds: readonly number[]; readonly ifindex: number } | undefined;
  #vxlan: { readonly ifindex: number; readonly port: number } | undefined;
  /** Underlay interface, and whether the kernel accepted the filter there. */
  #underlay: { readonly ifindex: number; readonly hasFilter: boolean } | undefined;

  constructor(deps: FastPathTunnelDeps, options: FastPathTunnelOptions) {
    this.#deps = deps;
    this.#options = options;
  }

  /** UDP port on which the tunnel receives. Undefined while the tunnel is closed. */
  get port(): number | undefined {
    return this.#vxlan?.port;
  }

  /**
   * Creates, adopts or repairs {@link MISS_DEVICE}. Returns true if the previous agent left it
   * open, and throws if the kernel lacks TAPs, `clsact` or `cls_bpf`.
   */
  async openMissTap(): Promise<boolean> {
    let isKept = false;
    if (tapName(this.#miss?.fds[0] ?? -1) !== MISS_DEVICE) {
      await this.discardMissTap();
      const { opener } = this.#deps;
      const opened = await opener.openTransient(MISS_DEVICE, this.#options.packetThreads);
      isKept = opened.isKept;
      this.#miss = { fds: opened.fds, ifindex: 0 };
    }
    const link = await requireLink(MISS_DEVICE);
    this.#miss &&= { ...this.#miss, ifindex: link.index };
    if (link.qdisc !== 'noqueue') await setNoqueue(link.index);
    await this.#raise(link, 'from_task');
    return isKept;
  }

  /**
   * Starts to receive on `port`, or repairs what receives there. Keeps a matching VXLAN device, so
   * established flows lose no packet. Call {@link openMissTap} first.
   *
   * @throws {Error} if the port is in use or the kernel lacks VXLAN devices
   */
  async open(port: number): Promise<void> {
    const { programs } = this.#deps;
    const { address } = this.#options;
    let link = await getLink(VXLAN_DEVICE);
    const isReplaced = this.#vxlan !== undefined && this.#vxlan.ifindex !== link?.index;
    if (isReplaced || link?.vxlanPort !== port) {
      await this.#deleteVxlan();
      await addVxlan(VXLAN_DEVICE, port);
      link = await requireLink(VXLAN_DEVICE);
    }
    if (this.#miss !== undefined) programs.link(link.index, this.#miss.ifindex);
    programs.setVtep(address, port);
    await this.#raise(link, 'from_tunnel');
    enableLoopbackForwarding(address);
    this.#vxlan = { ifindex: link.index, port };
    await this.#followUnderlay();
    await this.connect();
  }

  /** Stops receiving and frees the port. */
  async close(): Promise<void> {
    await this.#deleteVxlan();
    this.#deps.programs.setVtep(this.#options.address, 0);
    this.#underlay = undefined;
    await removeFilters('ingress', 'from_underlay');
  }

  /** Passes {@link MISS_DEVICE} to the packet threads while the tunnel is open. */
  async connect(): Promise<void> {
    const tap = this.#vxlan && this.#miss;
    await this.#deps.apply([{ kind: 'setMissTap', ...(tap && { tap }) }]);
  }

  /**
   * Lists the damage that {@link openMissTap} and {@link open} repair. Follows expected changes
   * silently: a write to `conf/all`, and a move of the advertised address to another interface.
   */
  async differences(): Promise<readonly FastPathDifference[]> {
    const details = await deviceDifferences(MISS_DEVICE, this.#miss?.ifindex);
    const found: FastPathDifference[] = [];
    if (this.#vxlan !== undefined) {
      details.push(...(await deviceDifferences(VXLAN_DEVICE, this.#vxlan.ifindex)));
      const ifindex = await this.#findUnderlay();
      if (ifindex !== this.#underlay?.ifindex) await this.#followUnderlay();
      else if (ifindex !== undefined && this.#underlay?.hasFilter === true) {
        if (!(await hasFilter(ifindex, 'ingress'))) details.push('filter from_underlay is missing');
      }
      const setting = loopbackForwarding(this.#options.address);
      if (readOwnSysctl(setting) === '0')
        found.push({ what: 'setting', detail: `${setting} is 0` });
    }
    return [...details.map((detail) => ({ what: 'interface' as const, detail })), ...found];
  }

  /** Deletes {@link MISS_DEVICE} by closing all of its descriptors. */
  async discardMissTap(): Promise<void> {
    const miss = this.#miss;
    if (miss === undefined) return;
    this.#miss = undefined;
    await this.connect();
    this.#deps.opener.discard(miss.fds);
  }

  /** Closes this process's descriptors once no packet thread uses them. The devices remain. */
  detach(): void {
    closeTap(this.#miss?.fds ?? []);
    this.#miss = undefined;
  }

  /** Brings a device up with its program, so that no frame reaches the host's network stack. */
  async #raise(link: Link, name: 'from_task' | 'from_tunnel'): Promise<void> {
    await silenceLink(link);
    await attachFilter(link.index, 'ingress', { fd: this.#deps.programs.fd(name), name });
    await setLink(link.index, { isUp: true });
  }

  async #deleteVxlan(): Promise<void> {
    const known = this.#vxlan?.ifindex;
    this.#vxlan = undefined;
    await this.connect();
    // A device that was renamed still holds the port.
    for (const index of new Set([known, (await getLink(VXLAN_DEVICE))?.index])) {
      if (index === undefined) continue;
      await deleteLink(index);
      this.#deps.programs.unlink(index);
    }
  }

  /** Finds the interface on which received packets may bypass the VXLAN device. */
  async #findUnderlay(): Promise<number | undefined> {
    if (!this.#deps.programs.hasDirectDelivery) return undefined;
    const index = (await readAddresses()).find(
      (one) => one.address === this.#options.address,
    )?.index;
    const link = index === undefined ? undefined : await getLink(index);
    return link?.isEthernet === true ? index : undefined;
  }

  /** Moves `from_underlay` to the interface that has the advertised address. */
  async #followUnderlay(): Promise<void> {
    const { programs, log } = this.#deps;
    const name = 'from_underlay';
    const ifindex = await this.#findUnderlay();
    // At most one interface has the filter, so a filter in the right place rules out stale ones.
    if (ifindex === undefined || !(await hasFilter(ifindex, 'ingress'))) {
      await removeFilters('ingress', name);
    }
    this.#underlay = undefined;
    if (ifindex === undefined) return;
    try {
      await attachFilter(ifindex, 'ingress', { fd: programs.fd(name), name });
      this.#underlay = { ifindex, hasFilter: true };
    } catch (error) {
      this.#underlay = { ifindex, hasFilter: false };
      const message = 'the underlay interface refuses a filter: receiving through the VXLAN device';
      log.info({ error: String(error) }, message);
    }
  }
}

/** Removes the filters with this name from all interfaces. */
export async function removeFilters(hook: TcHook, name: string): Promise<void> {
  for (const { index, isEthernet, group } of await listLinks()) {
    if (!isEthernet || group === FAST_PATH_GROUP) continue;
    if ((await filterName(index, hook)) !== name) continue;
    await detachFilter(index, hook);
    await removeIdleClsact(index);
  }
}

export async function hasFilter(ifindex: number, hook: TcHook): Promise<boolean> {
  return (await filterName(ifindex, hook)) !== undefined;
}

async function deviceDifferences(name: string, ifindex: number | undefined): Promise<string[]> {
  const link = await getLink(name);
  if (link === undefined || link.index !== ifindex) return [`${name} is missing`];
  // A write to `conf/all` changes every interface, and weft itself enables forwarding that way.
  const isAudible =
    readOwnSysctl(`net/ipv4/conf/${name}/forwarding`) === '1' ||
    readOwnSysctl(`net/ipv6/conf/${name}/disable_ipv6`) === '0';
  if (isAudible || link.group !== FAST_PATH_GROUP) await silenceLink(link);
  return [
    ...(link.isUp ? [] : [`${name} is down`]),
    ...((await hasFilter(link.index, 'ingress')) ? [] : [`filter of ${name} is missing`]),
  ];
}
