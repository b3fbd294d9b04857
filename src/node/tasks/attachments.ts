import { basename } from 'node:path';
import { formatIpv4, type Ipv4, macOfIpv4, parseCidr, parseIpv4 } from '../../core/address.ts';
import { parseIpv6Cidr } from '../../core/cidr.ts';
import { type Ip, parseIpv6 } from '../../core/ip.ts';
import { canHaveIpv6, configureInterface, type InterfaceIpv6 } from '../../io/linux/netns.ts';
import { setSourceRoute } from '../../io/linux/source-route.ts';
import type {
  AddressAssignment,
  NetworkAssignment,
  PortAssignment,
  TaskAssignment,
} from '../../manager/protocol/session-protocol.ts';
import type { TaskNetwork } from '../../runtime/task-runtime.ts';
import { namedTask } from '../common/find-named.ts';
import type { HostPorts } from '../host-network/port-publisher.ts';
import { GSO_BYTES_MAX } from '../host-network/port-tap.ts';
import type { EndpointState } from '../tables/announcements.ts';
import type { EndpointOwner, EndpointPorts } from './endpoint-ports.ts';

/** The routing tables of a task's further interfaces, in its own namespace: this and the interface's number. */
const SOURCE_TABLES = 4789;

/** What {@link Attachments} works with. */
export interface AttachmentsDeps {
  readonly ports: EndpointPorts;
  /** The network with this id, as the manager assigned it. */
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  /** MTU of the interfaces on a network: the underlay's less the tunnel's overhead. */
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /** Resolves when no node sends the task new flows. */
  readonly drain: (task: TaskAssignment) => Promise<void>;
  /** Told that an interface which works could not be set up anew. */
  readonly onConfigFailed: (device: string, error: unknown) => void;
  /** The ports of this host that lead to tasks. */
  readonly hostPorts: HostPorts;
  /** Whether the task runs already, as after a restart of the agent. */
  readonly isRunning: (taskId: string) => boolean;
}

/** An end that a task is to have. */
export interface ExpectedAttachment {
  readonly owner: EndpointOwner;
  readonly assigned: AddressAssignment;
}

/** The ends of this node's tasks on their networks. */
export class Attachments implements TaskNetwork {
  readonly #deps: AttachmentsDeps;
  /** By task id. BOUNDED by the tasks of this node. */
  readonly #tasks = new Map<string, TaskAssignment>();

  constructor(deps: AttachmentsDeps) {
    this.#deps = deps;
  }

  /**
   * Gives a task its interfaces: `eth0` on its first network, and so on. Repeatable: TAPs that an
   * earlier agent left in the namespace are taken over. The endpoints are announced as `warm`. Where
   * there can be no IPv6, a task is on a dual-stack network by IPv4 alone.
   *
   * @param netnsPath - The task's network namespace, under /run/netns; undefined for a container, whose
   *   engine asks for its interfaces when it starts.
   * @param kept - The ports of this host that it had under an earlier agent.
   * @returns those that it has now
   * @throws {Error} if a network is unknown, an interface cannot be made, or a port is taken; nothing
   *   stays then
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
    this.announceState(task.id, this.#deps.isRunning(task.id) ? 'active' : 'warm');
    return claimed;
  }

  /**
   * The task that has an address, for whoever makes its ends: those of containers are made when their
   * engine asks for them.
   *
   * @returns undefined if no task of this node has it
   */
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

  /**
   * Announces whether the task takes new flows.
   *
   * @param reserve - It does, though `draining`, while no task of its service is active.
   */
  announceState(taskId: string, state: EndpointState, reserve = false): void {
    this.#deps.ports.announce(taskId, state, reserve);
  }

  /** Resolves when no node sends the task new flows. */
  async drain(task: TaskAssignment): Promise<void> {
    if (this.#tasks.has(task.id)) await this.#deps.drain(task);
  }

  /** Takes a task off its networks. Does nothing for a task that is on none. */
  async detach({ id: taskId }: TaskAssignment): Promise<void> {
    if (!this.#tasks.delete(taskId)) return;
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
    const network = this.#deps.network(networkId);
    if (network === undefined) {
      throw new Error(`Cannot attach to network ${networkId}: this node does not know it`);
    }
    const address = parseIpv4(assigned.address);
    const mtuBytes = this.#deps.mtuBytes(network);
    const ipv6 = (await canHaveIpv6(mtuBytes)) ? ipv6Of(network, assigned, index === 0) : undefined;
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
    const netns = basename(netnsPath);
    const configured = configureInterface(netns, {
      name: device,
      address,
      prefix: parseCidr(network.subnet).prefix,
      mac,
      mtuBytes,
      gsoMaxBytes: GSO_BYTES_MAX,
      hasManyQueues: opened.hasManyQueues,
      ...(index === 0 ? { gateway: parseIpv4(network.gateway) } : {}),
      ...(ipv6 && { ipv6 }),
    });
    const ways = waysOf(network, address, ipv6?.address);
    const ready =
      index === 0
        ? configured
        : configured.then(() => setSourceRoutes(netns, device, SOURCE_TABLES + index, ways));
    // What is in use already need not wait: this sets what another version may have set otherwise.
    if (opened.isKept) ready.catch((error: unknown) => this.#deps.onConfigFailed(device, error));
    else await ready;
  }
}

/** What is sent by an address on another than the first network, which has the default route, leaves there. */
async function setSourceRoutes(
  netns: string,
  device: string,
  table: number,
  ways: readonly { readonly address: Ip; readonly gateway: Ip }[],
): Promise<void> {
  for (const way of ways) await setSourceRoute(netns, { device, table, ...way });
}

function waysOf(
  { gateway, gateway6 }: NetworkAssignment,
  address: Ip,
  address6: Ip | undefined,
): { readonly address: Ip; readonly gateway: Ip }[] {
  const way = { address, gateway: parseIpv4(gateway) };
  if (address6 === undefined || gateway6 === undefined) return [way];
  return [way, { address: address6, gateway: parseIpv6(gateway6) }];
}

function ownerOf(task: TaskAssignment): EndpointOwner {
  const { serviceId, attachments } = task;
  const [first] = attachments;
  return {
    named: namedTask(task),
    serviceId,
    names: [task.name],
    ...(first === undefined ? {} : { primaryNetworkId: first.networkId }),
  };
}

/** The IPv6 side of an interface on `network`; undefined if that has none. */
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
