import { macOfIpv4, parseCidr, parseIpv4 } from '../../core/address.ts';
import type { Log } from '../../core/capabilities.ts';
import { parseIpv6Cidr } from '../../core/cidr.ts';
import { formatIp, parseIp, parseIpv6 } from '../../core/ip.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import { DockerUserChain } from '../../io/linux/docker-user-chain.ts';
import { IpCommand } from '../../io/linux/ip-command.ts';
import { canHaveIpv6, configureInterface } from '../../io/linux/netns.ts';
import type { PublishedPort } from '../../io/linux/published-port-elements.ts';
import { PublishedPortTable } from '../../io/linux/published-port-table.ts';
import { closeTap, releaseTap } from '../../io/linux/tap.ts';
import { OWN_NETNS, type TapOpener } from '../../io/linux/tap-opener.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../manager/protocol/session-protocol.ts';
import {
  HOST_PORT_SUBNET,
  taskPortAddress,
  taskPortAddress6,
} from '../tables/task-port-address.ts';
import type { PortConflict, PortHolders, TaskPort } from '../tables/task-ports.ts';
import { hostParts, PortRules } from './host-parts.ts';
import type { HostPart } from './host-reconciler.ts';
import type { InterfaceSettings, NetworkConflict } from './host-route-plan.ts';
import { HostRoutes } from './host-routes.ts';
import { GSO_BYTES_MAX, openPortTap } from './port-tap.ts';

/** The host's own interface into the mesh. */
export const HOST_DEVICE = 'weft0';

/** What {@link HostInterface} works with. */
export interface HostInterfaceDeps {
  readonly dataPlane: DataPlane;
  readonly opener: TapOpener;
  readonly log: Log;
  readonly nextPortId: () => number;
  /** Names what listens on ports of this host. */
  readonly portHolders: PortHolders;
}

/** How the host port is set up. */
export interface HostInterfaceOptions {
  /** This node's address on the ingress network. */
  readonly address: string;
  /** The ingress network, whose addresses are routed into the mesh. */
  readonly subnet: string;
  /** The same of IPv6. */
  readonly ipv6?: { readonly address: string; readonly subnet: string };
  readonly mtuBytes: number;
  /** MTU of interfaces on encrypted networks. */
  readonly encryptedMtuBytes: number;
  /** UDP port of VXLAN. */
  readonly tunnelPort: number;
  /** Where this host's programs ask for names; absent: nowhere. */
  readonly stub?: { readonly host: string; readonly port: number };
  /** Where the ruleset for `nft` is written. */
  readonly rulesetFile: string;
}

/** An attachment of the host's interface to the data plane. */
interface Attachment {
  /** Its id among the ports of the data plane. */
  readonly id: number;
  /** Descriptors of the interface. */
  readonly fds: readonly number[];
}

/** `weft0`, the published ports that lead into it, and the networks that the host reaches by it. */
export class HostInterface {
  readonly #deps: HostInterfaceDeps;
  readonly #options: HostInterfaceOptions;
  readonly #table: PublishedPortTable;
  readonly #rules: PortRules;
  readonly #dockerUser = new DockerUserChain(HOST_DEVICE);
  readonly #routes: HostRoutes;
  /** Replaced when the interface is. */
  #attachment: Attachment;
  #isSetUp = false;
  /** The last change or comparison of the interface and its routes; the next one waits for it. */
  #tail: Promise<unknown> = Promise.resolve();

  private constructor(
    deps: HostInterfaceDeps,
    options: HostInterfaceOptions,
    attachment: Attachment,
  ) {
    this.#deps = deps;
    this.#options = options;
    this.#attachment = attachment;
    const { tunnelPort, rulesetFile: file } = options;
    const host = hostInterface(options);
    const own6 = options.ipv6 && { address6: parseIpv6(options.ipv6.address) };
    const stub = options.stub && { address: parseIp(options.stub.host), port: options.stub.port };
    const uplink = {
      device: HOST_DEVICE,
      address: parseIpv4(options.address),
      ...own6,
      tunnelPort,
      ...(stub && { stub }),
    };
    const targets6 = host.ipv6 === undefined ? [] : [host.ipv6.subnet];
    const targets = [host.subnet, parseCidr(HOST_PORT_SUBNET), ...targets6];
    this.#table = new PublishedPortTable({ log: deps.log }, { uplink, targets, file });
    this.#rules = new PortRules({ ...deps, table: this.#table });
    this.#routes = new HostRoutes(deps, host);
  }

  /**
   * Opens `weft0` and serves it.
   *
   * @throws {Error} if the device is refused
   */
  static async open(
    deps: HostInterfaceDeps,
    options: HostInterfaceOptions,
  ): Promise<HostInterface> {
    const ipv6 = (await canHaveIpv6(options.mtuBytes)) ? options.ipv6 : undefined;
    if (ipv6 !== options.ipv6) {
      const fields = { device: HOST_DEVICE, mtuBytes: options.mtuBytes };
      deps.log.warn(fields, 'this host has no IPv6, or too small an MTU: it serves by IPv4 alone');
    }
    const { ipv6: _refused, ...rest } = options;
    const possible = { ...rest, ...(ipv6 && { ipv6 }) };
    return new HostInterface(deps, possible, await attach(deps, possible));
  }

  /** Its id among the ports of the data plane. */
  get portId(): number {
    return this.#attachment.id;
  }

  /** The parts of this host's state that published ports and networks need, once they are set up. */
  parts(): readonly HostPart[] {
    return hostParts({
      device: HOST_DEVICE,
      routes: this.#routes,
      table: this.#table,
      dockerUser: this.#dockerUser,
      renew: () => this.#renew(),
      exclusively: (step) => this.#exclusively(step),
    });
  }

  /**
   * Routes the ingress network, and what stands for ports of tasks, into `weft0`, and lets the host forward. Does nothing the second time.
   *
   * @returns whether this was the first time
   * @throws {Error} if an address, a route or a setting is refused
   */
  async setUp(): Promise<boolean> {
    return await this.#exclusively(async () => {
      if (this.#isSetUp) return false;
      await this.#configure();
      await this.#table.extendTimeouts();
      this.#isSetUp = true;
      return true;
    });
  }

  async #configure(): Promise<void> {
    const { address, subnet, mtuBytes, ipv6 } = this.#options;
    await configureInterface(undefined, {
      name: HOST_DEVICE,
      address: parseIpv4(address),
      prefix: parseCidr(subnet).prefix,
      mac: macOfIpv4(parseIpv4(address)),
      mtuBytes,
      gsoMaxBytes: GSO_BYTES_MAX,
      hasManyQueues: this.#attachment.fds.length > 1,
      ...(ipv6 && { ipv6: { address: parseIpv6(ipv6.address), prefix: 128 } }),
    });
    await this.#routes.restore();
    await this.#table.enableForwarding(await this.#dockerUser.letThrough());
  }

  /** Makes the interface anew: somebody has deleted, renamed or moved it. */
  async #renew(): Promise<void> {
    const { dataPlane, opener } = this.#deps;
    const { id, fds } = this.#attachment;
    await dataPlane.apply([{ kind: 'removePort', id }]);
    // Under another name the old interface would keep its addresses and routes, which are the new one's, too.
    for (const fd of fds) releaseTap(fd);
    opener.discard(fds);
    this.#attachment = { id, fds: [] };
    this.#attachment = await attach(this.#deps, this.#options);
    await this.#configure();
  }

  #exclusively<Result>(step: () => Promise<Result>): Promise<Result> {
    const done = this.#tail.then(step);
    this.#tail = done.catch(() => {}); // its caller gets the error, the next one is not held up
    return done;
  }

  /**
   * Lets what the host forwards through Docker's firewall, which the engine may have made just now.
   *
   * @throws {CommandError} if a rule is refused
   */
  async passEngine(): Promise<void> {
    await this.#dockerUser.letThrough();
  }

  /**
   * Makes the host answer for the gateways of `networks` and reach those whose hosts do, after
   * {@link HostInterface.setUp}.
   *
   * @throws {Error} if `ip` cannot say what there is; single refusals are logged
   */
  async reach(networks: readonly NetworkAssignment[]): Promise<void> {
    await this.#exclusively(() => this.#routes.follow(networks));
  }

  /** Addresses of gateways that are this host's: a name server may listen there. */
  get gateways(): readonly string[] {
    return this.#routes.gateways;
  }

  /** Networks that the host has other uses for the addresses of. */
  get networkConflicts(): readonly NetworkConflict[] {
    return this.#routes.conflicts;
  }

  /** Published ports that something else holds on this host. */
  get conflicts(): readonly PortConflict[] {
    return this.#rules.conflicts;
  }

  /**
   * Publishes exactly the ports of `services` and `taskPorts`, except those that a process of this host
   * holds, and those of services that a task of this host has.
   *
   * @throws {Error} if `nft` refuses; nothing changes then
   */
  async publish(
    services: readonly ServiceAssignment[],
    taskPorts: readonly TaskPort[],
  ): Promise<void> {
    await this.#rules.apply({
      ingress: services.flatMap(ingressPorts),
      ofTasks: taskPorts.map((port) => ({ port: this.#ofTask(port), taskName: port.taskName })),
      gateways: this.gateways,
    });
  }

  #ofTask(port: TaskPort): PublishedPort {
    const { protocol, publishedPort, targetPort, hasIpv6 } = port;
    const subnet6 = this.#options.ipv6?.subnet;
    const vip6 = subnet6 === undefined || !hasIpv6 ? undefined : taskPortAddress6(port, subnet6);
    const vips = { vip: formatIp(taskPortAddress(port)), ...(vip6 === undefined ? {} : { vip6 }) };
    return { protocol, publishedPort, targetPort, ...vips };
  }

  /** Removes the rules, the routes and the device. */
  async remove(): Promise<void> {
    await this.#table.remove();
    await this.#dockerUser.remove();
    await this.#routes.remove();
    // A packet thread that has died serves no port; all else is closed just the same.
    await this.#deps.dataPlane.apply([{ kind: 'removePort', id: this.portId }]).catch(() => {});
    this.#deps.opener.discard(this.#attachment.fds);
    await new IpCommand().batch(undefined, [`link delete ${HOST_DEVICE}`]);
  }

  /** Lets go of the device, which no packet thread serves any more. All else stays for the next agent. */
  close(): void {
    closeTap(this.#attachment.fds);
  }
}

function ingressPorts({ ingressVip, ingressVip6, ports }: ServiceAssignment): PublishedPort[] {
  if (ingressVip === undefined) return [];
  const vips = { vip: ingressVip, ...(ingressVip6 === undefined ? {} : { vip6: ingressVip6 }) };
  return ports.map((port) => ({ ...port, ...vips }));
}

/** Opens the host's interface, or makes it, and gives it to the data plane. */
async function attach(deps: HostInterfaceDeps, options: HostInterfaceOptions): Promise<Attachment> {
  const address = parseIpv4(options.address);
  const own6 = options.ipv6 && { address6: parseIpv6(options.ipv6.address) };
  const { fds, offloads } = await openPortTap(deps, OWN_NETNS, HOST_DEVICE);
  const id = deps.nextPortId();
  try {
    const port = { id, fds, offloads, address, ...own6, mac: macOfIpv4(address) };
    await deps.dataPlane.apply([{ kind: 'addHostPort', ...port }]);
    return { id, fds };
  } catch (error) {
    deps.opener.discard(fds);
    throw error;
  }
}

function hostInterface(options: HostInterfaceOptions): InterfaceSettings {
  const { address, subnet, ipv6, mtuBytes, encryptedMtuBytes } = options;
  return {
    device: HOST_DEVICE,
    address: parseIpv4(address),
    subnet: parseCidr(subnet),
    mtuBytes,
    encryptedMtuBytes,
    ...(ipv6 && {
      ipv6: { address: parseIpv6(ipv6.address), subnet: parseIpv6Cidr(ipv6.subnet) },
    }),
  };
}
