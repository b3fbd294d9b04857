import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { errorText } from '../../core/coded-error.ts';
import { type Ip, parseIp } from '../../core/net/ip.ts';
import { Serial } from '../../core/serial.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { EntryTable } from '../../dataplane/fast-path/bpf/entry-table.ts';
import type { EntryMaps } from '../../dataplane/fast-path/entry-maps.ts';
import {
  FastPathPrograms,
  type ProgramOptions,
} from '../../dataplane/fast-path/fast-path-programs.ts';
import type { FdStore } from '../../io/linux/fd-store.ts';
import { SyscallError } from '../../io/linux/ffi.ts';
import { TapOpener } from '../../io/linux/tap-opener.ts';
import { hasIpsecPolicy } from '../../io/routing/ipsec-policies.ts';
import {
  addVeth,
  deleteLink,
  deleteLinks,
  FAST_PATH_GROUP,
  getLink,
  type Link,
  listLinks,
} from '../../io/routing/links.ts';
import { attachFilter } from '../../io/routing/tc-filters.ts';
import type { PortName } from '../../protocol/docker/service-spec.ts';
import type { NetworkAssignment } from '../../protocol/session-protocol.ts';
import { type Identity, sourceAddressOf } from '../files/identity.ts';
import {
  type FastPathDifference,
  FastPathTunnel,
  hasFilter,
  MISS_DEVICE,
  removeFilters,
  VXLAN_DEVICE,
} from './fast-path-tunnel.ts';

/** Names of the veth pair with which the agent tests the kernel. */
const TRIAL_VETH = ['weft-trial0', 'weft-trial1'] as const;
/**
 * Delay between withdrawing the port and giving it to a service, in which the peers stop sending.
 * DNAT would route their datagrams into the host interface. The host would answer with "too big",
 * and the peers' kernels would lower the path MTU for 10 minutes.
 */
const HANDOVER_MS = 2_000;
const PORT_MAX = 65_535;
const ADVICE = 'choose another with --fast-path-port';

/** State of the fast path on this host, for `weft status`. */
export interface FastPathReport {
  readonly isActive: boolean;
  /** Reason why all packets take the userspace path. */
  readonly reason?: string;
  /** UDP port on which this host receives from the fast path of its peers. */
  readonly port?: number;
  /** Reason why packets between hosts take the userspace path although the fast path is active. */
  readonly portReason?: string;
}

export interface FastPathDeps {
  readonly log: Log;
  /** Store that keeps the maps and the TAP for the next agent. */
  readonly fdStore: FdStore;
}

export interface FastPathOptions extends ProgramOptions {
  readonly identity: Pick<
    Identity,
    'advertiseAddress' | 'localAddress' | 'dataPathPort' | 'gossipPort'
  >;
  readonly fastPath: 'auto' | 'off';
  /** Fast path port. Defaults to the data path port plus one. */
  readonly fastPathPort?: number;
  readonly isAddressMissing: boolean;
  readonly packetThreads: number;
}

/**
 * Life cycle of the fast path on this host. Tests the kernel, attaches the programs that belong to
 * no task, and decides whether the host uses the fast path port.
 */
export class FastPath {
  readonly #deps: FastPathDeps;
  readonly #options: FastPathOptions;
  readonly #address: Ip;
  readonly #wantedPort: number;
  /** Functions to call after a change of the port. The list is BOUNDED by the node's components. */
  readonly #listeners: (() => void)[] = [];
  #programs: FastPathPrograms | undefined;
  /** Devices between hosts. Defined exactly while the fast path is active. */
  #tunnel: FastPathTunnel | undefined;
  #dataPlane: Pick<DataPlane, 'apply'> | undefined;
  #report: FastPathReport = { isActive: false };
  /** Result of {@link #findObstacle} when the tunnel was last opened or closed. */
  #obstacle: string | undefined;
  /** Undefined until the node first publishes its ports. */
  #isPortPublished: boolean | undefined;
  /** True while a DNAT rule may exist for the port. */
  #isPortYielded = false;
  /** True if the devices are older than this agent. */
  #isAdopted = false;
  /** Index of the host interface, once that interface has its filter. */
  #hostIfindex: number | undefined;
  /** Changes and checks of the kernel's state. */
  readonly #serial = new Serial();

  private constructor(deps: FastPathDeps, options: FastPathOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#address = parseIp(sourceAddressOf(options.identity));
    this.#wantedPort = options.fastPathPort ?? options.identity.dataPathPort + 1;
  }

  /**
   * Activates the fast path, or removes what an earlier agent left if the fast path is off or
   * unsupported. Never rejects: {@link report} has the outcome.
   */
  static async open(deps: FastPathDeps, options: FastPathOptions): Promise<FastPath> {
    const fastPath = new FastPath(deps, options);
    if (options.fastPath === 'off') {
      await fastPath.#loadForVeths();
      await fastPath.#deactivate('turned off with --fast-path off');
    } else await fastPath.#activate().catch((error) => fastPath.#deactivate(errorText(error)));
    return fastPath;
  }

  get report(): FastPathReport {
    return this.#report;
  }

  /** Port to announce. Undefined if the fast path must neither send to nor receive from peers. */
  get port(): number | undefined {
    return this.#report.port;
  }

  /** Loaded programs. An inactive fast path has them only to serve the veths of an earlier agent. */
  get programs(): FastPathPrograms | undefined {
    return this.#programs;
  }

  /** Maps to which the packet threads may add entries. */
  get entries(): EntryMaps | undefined {
    return this.#report.isActive ? this.#programs?.entries : undefined;
  }

  /** Entries of an inactive fast path, which forward until the data plane has emptied them. */
  get abandonedEntries(): EntryTable | undefined {
    return this.#report.isActive ? undefined : this.#programs?.entries.table;
  }

  /** Address and port on which the fast path receives, for firewall rules. */
  get vtep(): { readonly address: Ip; readonly port: number } | undefined {
    return this.port === undefined ? undefined : { address: this.#address, port: this.port };
  }

  /** Calls `listener` after each change of {@link port}. */
  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** Checks whether new endpoints on a network get a veth. */
  serves(network: Pick<NetworkAssignment, 'encrypted' | 'fastPath'>): boolean {
    return this.#report.isActive && network.encrypted !== true && network.fastPath !== false;
  }

  /** Checks whether the fast path holds a port of this host. {@link yieldTo} frees that port. */
  holds(name: PortName): boolean {
    return name === `udp/${this.#tunnel?.port}`;
  }

  /** Passes the devices to the packet threads, at once and after each repair. */
  async connect(dataPlane: Pick<DataPlane, 'apply'>): Promise<void> {
    this.#dataPlane = dataPlane;
    await this.#tunnel?.connect();
  }

  /** Attaches to the host interface. Returns its index, or undefined for the userspace path. */
  async attachHost(device: string): Promise<number | undefined> {
    if (this.#tunnel === undefined) return undefined;
    return await this.#serial.run(async () => {
      try {
        this.#hostIfindex = (await getLink(device))?.index;
        await this.#attachHost();
      } catch (error) {
        this.#hostIfindex = undefined;
        this.#deps.log.warn({ device, error: String(error) }, 'cannot attach the fast path');
      }
      return this.#hostIfindex;
    });
  }

  /** Gives up the fast path port while that port is among the host's published ports. */
  async yieldTo(published: readonly PortName[]): Promise<void> {
    const isPublished = published.includes(`udp/${this.#wantedPort}`);
    // Always queue, so that the caller continues only after earlier changes of the port.
    await this.#serial.run(async () => {
      const wasPublished = this.#isPortPublished;
      this.#isPortPublished = isPublished;
      if (!isPublished || wasPublished === true) return;
      this.#isPortYielded = true;
      await this.#updateTunnel(wasPublished === false ? HANDOVER_MS : 0);
    });
  }

  /** Takes the port back if it is not published. Call this method after the DNAT rule is gone. */
  async reclaim(): Promise<void> {
    await this.#serial.run(async () => {
      if (!this.#isPortYielded || this.#isPortPublished === true) return;
      this.#isPortYielded = false;
      await this.#updateTunnel();
    });
  }

  /** Follows changes of the host's IPsec policies, and lists the damage that {@link restore} repairs. */
  differences(): Promise<readonly FastPathDifference[]> {
    return this.#serial.run(async () => {
      if (this.#tunnel === undefined) return [];
      if ((await this.#findObstacle()) !== this.#obstacle) await this.#updateTunnel();
      const found = await this.#tunnel.differences();
      if (!(await this.#lacksHostFilter())) return found;
      return [...found, { what: 'interface', detail: 'filter from_host is missing' } as const];
    });
  }

  /** Repairs the devices, the filters and the sysctl. Throws if the kernel refuses. */
  async restore(): Promise<void> {
    await this.#serial.run(async () => {
      await this.#tunnel?.openMissTap();
      await this.#updateTunnel();
      if (await this.#lacksHostFilter()) await this.#attachHost();
    });
  }

  /** Removes the devices and filters, when this host leaves its cluster. */
  async remove(): Promise<void> {
    await this.#serial.run(async () => {
      await this.#discardTunnel();
      await removeFastPath();
    });
  }

  /** Undoes {@link open} after a failed start. Keeps adopted devices, which carry flows. */
  async abandon(): Promise<void> {
    if (this.#isAdopted || this.#tunnel === undefined) return;
    this.#dataPlane = undefined;
    await this.#discardTunnel()
      .then(removeSharedParts)
      .catch((error) => this.#warnLeftovers(error));
  }

  /** Closes this process's descriptors once no packet thread runs. Established flows continue. */
  async close(): Promise<void> {
    await this.#serial.run(async () => {
      this.#tunnel?.detach();
      this.#tunnel = undefined;
      this.#programs?.close();
      this.#programs = undefined;
    });
  }

  async #activate(): Promise<void> {
    const { log, fdStore } = this.#deps;
    const programs = FastPathPrograms.load(fdStore, this.#options);
    this.#programs = programs;
    this.#tunnel = new FastPathTunnel(
      {
        log,
        programs,
        opener: new TapOpener(fdStore),
        apply: async (commands) => await this.#dataPlane?.apply(commands),
      },
      { address: this.#address, packetThreads: this.#options.packetThreads },
    );
    this.#isAdopted = await this.#tunnel.openMissTap();
    if (!this.#isAdopted) await tryVeth(); // Otherwise an earlier agent has tested this kernel.
    await this.#updateTunnel();
  }

  /** Loads the programs if an earlier agent left veths, whose frames need them to reach the agent. */
  async #loadForVeths(): Promise<void> {
    const { log, fdStore } = this.#deps;
    try {
      const hasVeths = (await ownLinks()).some(({ kind }) => kind === 'veth');
      if (hasVeths) this.#programs = FastPathPrograms.load(fdStore, this.#options);
    } catch (error) {
      log.warn({ error: String(error) }, 'cannot load the BPF programs for existing veths');
    }
  }

  async #deactivate(reason: string): Promise<void> {
    const { log } = this.#deps;
    this.#report = { isActive: false, reason };
    log.info({ reason }, 'fast path is not in use: all packets take the userspace path');
    try {
      await this.#discardTunnel();
      await removeSharedParts();
      this.#programs?.setVtep(this.#address, 0);
    } catch (error) {
      this.#warnLeftovers(error);
    }
  }

  #warnLeftovers(error: unknown): void {
    this.#deps.log.warn({ error: String(error) }, 'cannot remove all parts of the fast path');
  }

  async #discardTunnel(): Promise<void> {
    const tunnel = this.#tunnel;
    this.#tunnel = undefined;
    await tunnel?.discardMissTap();
  }

  /**
   * Opens the tunnel unless something forbids that, and reports the outcome.
   *
   * @param lingerMs - Time for which an open tunnel still receives after its port is withdrawn.
   */
  async #updateTunnel(lingerMs = 0): Promise<void> {
    const tunnel = this.#tunnel;
    if (tunnel === undefined) return;
    const port = this.#wantedPort;
    this.#obstacle = await this.#findObstacle();
    const portReason =
      this.#obstacle ??
      (await tunnel.open(port).then(
        () => undefined,
        (error: unknown) =>
          isPortInUse(error) ? `UDP port ${port} is in use: ${ADVICE}` : errorText(error),
      ));
    this.#setReport(portReason === undefined ? { port } : { portReason });
    if (portReason === undefined) return;
    if (tunnel.port !== undefined) await delay(lingerMs);
    await tunnel.close();
  }

  #setReport(outcome: Pick<FastPathReport, 'port' | 'portReason'>): void {
    const { log } = this.#deps;
    const before = this.#report;
    if (outcome.port === before.port && outcome.portReason === before.portReason) return;
    this.#report = { isActive: true, ...outcome };
    if (outcome.port !== undefined) log.info(outcome, 'fast path is in use');
    else log.info({ reason: outcome.portReason }, 'fast path is in use within this host only');
    if (outcome.port !== before.port) for (const listener of this.#listeners) listener();
  }

  /** Returns the reason why the fast path must not use its port, if there is one. */
  async #findObstacle(): Promise<string | undefined> {
    const { identity, isAddressMissing } = this.#options;
    const { dataPathPort, gossipPort } = identity;
    const port = this.#wantedPort;
    if (isAddressMissing) return `no interface has the address ${sourceAddressOf(identity)}`;
    if (port > PORT_MAX) return `the default port ${port} is out of range: ${ADVICE}`;
    if (port === dataPathPort) return `UDP port ${port} is the data path port: ${ADVICE}`;
    if (port === gossipPort) return `UDP port ${port} is the gossip port: ${ADVICE}`;
    if (this.#isPortYielded) return `a service publishes UDP port ${port}: ${ADVICE}`;
    // The programs send below the kernel's IPsec layer, and would bypass its encryption.
    return await hasIpsecPolicy(this.#address, dataPathPort).then(
      (isCovered) => (isCovered ? `an IPsec policy covers UDP port ${dataPathPort}` : undefined),
      errorText,
    );
  }

  async #attachHost(): Promise<void> {
    if (this.#hostIfindex === undefined || this.#programs === undefined) return;
    const name = 'from_host';
    await attachFilter(this.#hostIfindex, 'egress', { fd: this.#programs.fd(name), name });
  }

  async #lacksHostFilter(): Promise<boolean> {
    const index = this.#hostIfindex;
    if (index === undefined || (await hasFilter(index, 'egress'))) return false;
    return (await getLink(index)) !== undefined; // A recreated interface gets its filter anyway.
  }
}

/** Removes all devices and filters, also those of endpoints. May throw a `SyscallError`. */
export async function removeFastPath(): Promise<void> {
  await removeSharedParts();
  await deleteLinks((await ownLinks()).map(({ index }) => index));
}

/** Removes the devices and filters that belong to no endpoint. */
async function removeSharedParts(): Promise<void> {
  await removeFilters('egress', 'from_host');
  await removeFilters('ingress', 'from_underlay');
  const links = await Promise.all([VXLAN_DEVICE, MISS_DEVICE].map((name) => getLink(name)));
  await deleteLinks(links.flatMap((link) => link?.index ?? []));
}

async function ownLinks(): Promise<readonly Link[]> {
  const links = await listLinks();
  return links.filter(({ group, name }) => group === FAST_PATH_GROUP && name.startsWith('weft'));
}

/** Creates and deletes a veth pair. Throws a `SyscallError` if the kernel lacks veths. */
async function tryVeth(): Promise<void> {
  const [name, peer] = TRIAL_VETH;
  await deleteLink(name); // An agent may have died during this test.
  await addVeth({ name }, { name: peer });
  await deleteLink(name);
}

/** Checks for the errors of a port that a socket (EADDRINUSE) or a VXLAN device (EEXIST) holds. */
function isPortInUse(error: unknown): boolean {
  return error instanceof SyscallError && ['EADDRINUSE', 'EEXIST'].includes(error.code);
}
