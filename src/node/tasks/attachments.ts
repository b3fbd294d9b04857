import { operationFailed } from '../../core/coded-error.ts';
import { formatIpv4, type Ipv4, macOfIpv4, parseCidr, parseIpv4 } from '../../core/net/address.ts';
import { parseIpv6Cidr } from '../../core/net/cidr.ts';
import { type Ip, parseIpv6 } from '../../core/net/ip.ts';
import type { canHaveIpv6, configureInterface, InterfaceIpv6 } from '../../io/linux/netns.ts';
import type { setUpMulticast } from '../../io/routing/multicast-interface.ts';
import type {
  AddressAssignment,
  NetworkAssignment,
  PortAssignment,
  TaskAssignment,
} from '../../protocol/session-protocol.ts';
import type { TaskNetwork } from '../../runtime/task-runtime.ts';
import { namedTask } from '../common/find-named.ts';
import type { EndpointState } from '../gossip/announcements.ts';
import type { HostPorts } from '../host-network/port-publisher.ts';
import { GSO_BYTES_MAX } from '../host-network/port-tap.ts';
import type { EndpointOwner, EndpointPorts } from './endpoint-ports.ts';
import type { SourceRoute, setSourceRoute } from './source-route.ts';

/** Base of a task's source routing tables. `ethN`, except `eth0`, uses this number plus N. */
const SOURCE_TABLES = 4789;

/** Settings of an interface in a task's namespace. */
export interface AttachingIo {
  readonly canHaveIpv6: typeof canHaveIpv6;
  readonly configureInterface: typeof configureInterface;
  readonly setSourceRoute: typeof setSourceRoute;
  readonly setUpMulticast: typeof setUpMulticast;
}

export interface AttachmentsDeps {
  readonly host: AttachingIo;
  readonly ports: EndpointPorts;
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /** Checks whether adopted tasks keep their MTU. A veth with a lower one can drop their segments. */
  readonly keepsMtu: () => boolean;
  readonly untilListening: NonNullable<TaskNetwork['untilListening']>;
  readonly onDetach: (taskId: string) => void;
  /** Drains a task. Resolves when no node sends new flows to the task. */
  readonly drain: (task: TaskAssignment) => Promise<void>;
  /** Called when reconfiguring an interface that already works fails. */
  readonly onConfigFailed: (device: string, error: unknown) => void;
  readonly hostPorts: HostPorts;
  /** Checks whether a task is already running, as after an agent restart. */
  readonly isRunning: (taskId: string) => boolean;
}

/** Task endpoint that Docker will request: the task's identity and its assigned IP addresses. */
export interface ExpectedAttachment {
  readonly owner: EndpointOwner;
  readonly assigned: AddressAssignment;
}

export class Attachments implements TaskNetwork {
  readonly #deps: AttachmentsDeps;
  /** Attached tasks by id. BOUNDED by the tasks of this node. */
  readonly #tasks = new Map<string, TaskAssignment>();

  constructor(deps: AttachmentsDeps) {
    this.#deps = deps;
  }

  /**
   * Creates a task's interfaces, `eth0` first, or reuses those from before a restart. Announces the
   * endpoints as `warm`, or as `active` if the task already runs. Without IPv6, the task joins a
   * dual-stack network with IPv4 only.
   *
   * @param netnsPath - Under /run/netns. Undefined for a container, for which Docker asks later.
   * @param kept - Host-mode ports that the task held before the agent restarted.
   * @returns the task's host-mode ports
   * @throws {Error} for an unknown network, a failed interface or a taken port; nothing then stays
   */
  async attach(
    task: TaskAssignment,
    netnsPath: string | undefined,
    kept: readonly PortAssignment[],
  ): Promise<readonly PortAssignment[]> {
    if (this.#tasks.has(task.id)) return await this.#deps.hostPorts.claim(task, kept);
    let claimed: readonly PortAssignment[] = [];
    this.#tasks.set(task.id, task);
    try {
      claimed = await this.#deps.hostPorts.claim(task, kept);
      if (netnsPath === undefined) this.#deps.ports.expect(ownerOf(task));
      else {
        for (const [index, assigned] of task.attachments.entries()) {
          await this.#attachOne(task, { assigned, index, netnsPath });
        }
      }
    } catch (error) {
      await this.detach(task);
      throw error;
    }
    this.announceState(task.id, firstStateOf(task, this.#deps.isRunning(task.id)));
    return claimed;
  }

  /** Finds the local task at an address, for the engine's request of an endpoint. */
  ownerAt(networkId: string, address: Ipv4): ExpectedAttachment | undefined {
    const text = formatIpv4(address);
    for (const task of this.#tasks.values()) {
      const assigned = task.attachments.find(
        (one) => one.networkId === networkId && one.address === text,
      );
      if (assigned !== undefined) return { owner: ownerOf(task), assigned };
    }
    return undefined;
  }

  /** A draining `reserve` still gets new flows while its service has no active task. */
  announceState(taskId: string, state: EndpointState, reserve = false): void {
    this.#deps.ports.announce(taskId, state, reserve);
  }

  untilListening(
    task: TaskAssignment,
    directory: string,
    isHealthy: boolean,
  ): Promise<unknown> | undefined {
    return this.#serves(task) ? this.#deps.untilListening(task, directory, isHealthy) : undefined;
  }

  async drain(task: TaskAssignment): Promise<void> {
    if (this.#serves(task)) await this.#deps.drain(task);
  }

  #serves({ id, isOneOff }: TaskAssignment): boolean {
    return this.#tasks.has(id) && !isOneOff;
  }

  /** Also releases the task's ports. Does nothing if the task is not attached. */
  async detach({ id: taskId }: TaskAssignment): Promise<void> {
    if (!this.#tasks.delete(taskId)) return;
    this.#deps.onDetach(taskId);
    await this.#deps.hostPorts.release(taskId);
    await this.#deps.ports.close(taskId);
  }

  async #attachOne(
    task: TaskAssignment,
    where: {
      readonly assigned: AddressAssignment;
      readonly index: number;
      readonly netnsPath: string;
    },
  ): Promise<void> {
    const { assigned, index, netnsPath } = where;
    const { networkId } = assigned;
    const { host } = this.#deps;
    const network = this.#deps.network(networkId);
    if (network === undefined) {
      throw operationFailed(`Cannot attach to network ${networkId}: this node does not know it`);
    }
    const address = parseIpv4(assigned.address);
    const mtuBytes = this.#deps.mtuBytes(network);
    const ipv6 = (await host.canHaveIpv6(mtuBytes))
      ? ipv6Of(network, assigned, index === 0)
      : undefined;
    const mac = macOfIpv4(address);
    const device = `eth${index}`;
    const opened = await this.#deps.ports.open(ownerOf(task), {
      network,
      address,
      ...(ipv6 && { address6: ipv6.address }),
      mac,
      netnsPath,
      device,
    });
    const isAdopted = opened.isKept && this.#deps.isRunning(task.id);
    const config = {
      name: device,
      address,
      prefix: parseCidr(network.subnet).prefix,
      mac,
      ...(isAdopted && this.#deps.keepsMtu() ? {} : { mtuBytes }),
      gsoMaxBytes: GSO_BYTES_MAX,
      hasManyQueues: opened.hasManyQueues,
      ...(index === 0 ? { gateway: parseIpv4(network.gateway) } : {}),
      ...(ipv6 && { ipv6 }),
    };
    const routes = sourceRoutesOf(network, address, ipv6?.address);
    const configure = async (): Promise<void> => {
      await host.configureInterface(netnsPath, config);
      if (index > 0) await setSourceRoutes(host, netnsPath, device, SOURCE_TABLES + index, routes);
      if (network.multicast) await host.setUpMulticast(netnsPath, device, ipv6 !== undefined);
    };
    // A running task's interface works. This only corrects settings of another agent version.
    if (!isAdopted) return await configure();
    this.#deps.ports.refreshLater(async () => {
      try {
        if (this.#tasks.has(task.id)) await configure();
      } catch (error) {
        if (this.#tasks.has(task.id)) this.#deps.onConfigFailed(device, error);
      }
    });
  }
}

/** Returns the state of a task's new endpoint. No version of weft sends flows to a draining one. */
export function firstStateOf(task: TaskAssignment | undefined, isRunning: boolean): EndpointState {
  if (task?.isOneOff) return 'draining';
  return isRunning ? 'active' : 'warm';
}

/** Makes packets from a further network's address leave there, not by the default route. */
async function setSourceRoutes(
  host: AttachingIo,
  netnsPath: string,
  device: string,
  table: number,
  routes: readonly Omit<SourceRoute, 'device' | 'table'>[],
): Promise<void> {
  for (const route of routes) await host.setSourceRoute(netnsPath, { device, table, ...route });
}

function sourceRoutesOf(
  { subnet, gateway, subnet6, gateway6 }: NetworkAssignment,
  address: Ip,
  address6: Ip | undefined,
): Omit<SourceRoute, 'device' | 'table'>[] {
  const route = { address, subnet, gateway: parseIpv4(gateway) };
  if (address6 === undefined || subnet6 === undefined || gateway6 === undefined) return [route];
  return [route, { address: address6, subnet: subnet6, gateway: parseIpv6(gateway6) }];
}

function ownerOf(task: TaskAssignment): EndpointOwner {
  const { serviceId, attachments } = task;
  const [first] = attachments;
  return {
    named: namedTask(task),
    serviceId,
    // A one-off task has its service's host name, but must not get that name's clients.
    names: task.hostname === undefined || task.isOneOff ? [task.name] : [task.name, task.hostname],
    ...(first === undefined ? {} : { primaryNetworkId: first.networkId }),
  };
}

/** Returns undefined if the network has no IPv6. */
function ipv6Of(
  { subnet6, gateway6 }: NetworkAssignment,
  { address6 }: AddressAssignment,
  isDefaultRoute: boolean,
): InterfaceIpv6 | undefined {
  if (subnet6 === undefined || gateway6 === undefined || address6 === undefined) return undefined;
  return {
    address: parseIpv6(address6),
    prefix: parseIpv6Cidr(subnet6).prefix,
    ...(isDefaultRoute ? { gateway: parseIpv6(gateway6) } : {}),
  };
}
