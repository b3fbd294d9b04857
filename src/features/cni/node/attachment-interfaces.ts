import type { Log } from '../../../core/capabilities.ts';
import { operationFailed } from '../../../core/coded-error.ts';
import { formatMac } from '../../../core/net/address.ts';
import { ipCidrContains, parseIpCidr } from '../../../core/net/cidr.ts';
import { formatIp, parseIp } from '../../../core/net/ip.ts';
import { type OpenNetns, openNetns } from '../../../io/linux/foreign-netns.ts';
import { configureInterface } from '../../../io/linux/netns.ts';
import { KeptDescriptors, type Lend } from '../../../io/linux/netns-descriptors.ts';
import { readInterfaces } from '../../../io/routing/kernel-tables.ts';
import { deleteLink, getLink } from '../../../io/routing/links.ts';
import { setUpMulticast } from '../../../io/routing/multicast-interface.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { EndpointPorts, OpenedPort } from '../../../node/tasks/endpoint-ports.ts';
import { vethNamesOf } from '../../../node/tasks/veth-pair.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { type LeasedInterface, leasedInterface } from '../../containers/node/leased-interface.ts';
import {
  type AttachmentRecord,
  containerNameOf,
  endpointOwnerOf,
  familiesOf,
} from './attachment-record.ts';
import {
  type AttachmentRouting,
  addRouting,
  missingRouting,
  removeRouting,
} from './attachment-routing.ts';

/** Refuses with 409 a taken name, or an address in the subnet other than `ours`. */
export async function requireRoom(
  netns: OpenNetns,
  ifName: string,
  { name, subnet, subnet6 }: NetworkAssignment,
  ours: readonly (string | undefined)[],
): Promise<void> {
  const subnets = subnet6 === undefined ? [subnet] : [subnet, subnet6];
  for (const link of await readInterfaces(netns.path)) {
    if (link.name === ifName) {
      throw new LocalApiError(409, `Cannot create the interface ${ifName}: the container has one`);
    }
    for (const { address } of link.addresses.filter((one) => !ours.includes(one.address))) {
      const around = subnets.find((one) => ipCidrContains(parseIpCidr(one), parseIp(address)));
      if (around === undefined) continue;
      throw new LocalApiError(
        409,
        `Cannot attach to network ${name}: its subnet ${around} contains the container's address ${address}, expected a network with another subnet`,
      );
    }
  }
}

export interface AttachmentInterfacesDeps {
  readonly log: Log;
  readonly ports: Pick<EndpointPorts, 'open' | 'adopt' | 'close'>;
}

/** Interfaces of the attachments, with their switch ports and their settings in the containers. */
export class AttachmentInterfaces {
  readonly #deps: AttachmentInterfacesDeps;
  /** Open interfaces, keyed by attachment ID. The map is BOUNDED by the number of attachments. */
  readonly #opened = new Map<string, OpenedPort>();
  /** Descriptors for the periodic checks of the namespaces. The map is BOUNDED by `#opened`. */
  readonly #kept = new Map<string, KeptDescriptors>();

  constructor(deps: AttachmentInterfacesDeps) {
    this.#deps = deps;
  }

  /** Runs `work` in an attachment's namespace, unless its path now leads elsewhere. */
  async inNetnsOf<Result>(
    { id, request, netnsId }: AttachmentRecord,
    work: (netnsPath: string, lend?: Lend) => Promise<Result>,
  ): Promise<Result | undefined> {
    const lend = this.#kept.get(id)?.lend;
    const netns = await openNetns(request.netnsPath, netnsId, lend);
    try {
      return netns && (await work(netns.path, lend));
    } finally {
      netns?.close();
    }
  }

  /** Lets go of the namespaces. The interfaces stay. */
  close(): void {
    for (const kept of this.#kept.values()) kept.close();
  }

  /** Returns the index in the container. After a failure, the caller must call {@link remove}. */
  async create(record: AttachmentRecord, netnsPath: string): Promise<number> {
    const { place, config } = interfaceOf(record);
    const opened = await this.#deps.ports.open(endpointOwnerOf(record), { ...place, netnsPath });
    this.#note(record, opened);
    await configureInterface(netnsPath, { ...config, hasManyQueues: opened.hasManyQueues });
    const index = (await getLink(config.name, netnsPath))?.index;
    if (index === undefined)
      throw operationFailed(`Cannot configure ${config.name}: it was deleted`);
    await addRouting(netnsPath, routingOf(record, index));
    if (record.network.multicast)
      await setUpMulticast(netnsPath, config.name, config.ipv6 !== undefined);
    return index;
  }

  /** Reconnects an interface of the previous agent. Returns false if it is gone. */
  async reopen(record: AttachmentRecord): Promise<boolean> {
    const { place } = interfaceOf(record);
    const owner = endpointOwnerOf(record);
    const opened =
      (await this.#deps.ports.adopt(owner, { ...place, netnsPath: '' })) ??
      (await this.inNetnsOf(record, async (netnsPath) => {
        // A TAP outlives the fd store.
        const link = await getLink(record.index ?? place.device, netnsPath);
        if (link?.kind !== 'tun') return undefined;
        return await this.#deps.ports.open(owner, { ...place, device: link.name, netnsPath });
      }));
    if (opened !== undefined) this.#note(record, opened);
    return opened !== undefined;
  }

  #note({ id }: AttachmentRecord, opened: OpenedPort): void {
    this.#opened.set(id, opened);
    if (!this.#kept.has(id)) this.#kept.set(id, new KeptDescriptors());
  }

  /** Removes whatever exists of an interface, also if its namespace has lost its path. */
  async remove(record: AttachmentRecord): Promise<void> {
    const { id, request, netnsId } = record;
    this.#kept.get(id)?.close();
    this.#kept.delete(id);
    const netns = await openNetns(request.netnsPath, netnsId);
    const opened = this.#opened.get(id);
    this.#opened.delete(id);
    try {
      if (netns === undefined) opened?.release();
      // Close the endpoint first. The host reconciler would try to repair a half-deleted veth.
      await this.#deps.ports.close(id);
      if (opened === undefined) await deleteLink(vethNamesOf(keptAsOf(record)).veth);
      if (netns !== undefined) await this.#clean(record, netns.path, opened !== undefined);
    } finally {
      netns?.close();
    }
  }

  /** @param hasInterface - False if the name or index may belong to another plugin's interface. */
  async #clean(record: AttachmentRecord, netnsPath: string, hasInterface: boolean): Promise<void> {
    const { request, index = request.ifName } = record;
    try {
      if (hasInterface) await deleteLink(index, netnsPath);
      await removeRouting(netnsPath, { table: tableOf(record), families: familiesOf(record) });
    } catch (error) {
      // The remains vanish with the namespace, and must not keep the address allocated.
      const fields = { container: containerNameOf(request), error: String(error) };
      this.#deps.log.warn(fields, 'cannot clean the namespace of a container');
    }
  }

  /** Compares the kernel's state with a complete attachment, and describes each difference. */
  async differences(record: AttachmentRecord): Promise<readonly string[]> {
    const { request, index = 0 } = record;
    const { ifName } = request;
    const found = await this.inNetnsOf(record, async (netnsPath) => {
      const link = (await readInterfaces(netnsPath)).find(({ name }) => name === ifName);
      if (link === undefined || (await getLink(ifName, netnsPath))?.index !== index) {
        return [`the interface ${ifName} is missing`];
      }
      if (!link.isUp) return [`the interface ${ifName} is down`];
      const mac = formatMac(interfaceOf(record).place.mac);
      const present = link.addresses.map(({ address, prefix }) => `${address}/${prefix}`);
      const addresses = familiesOf(record)
        .map(({ address, subnet }) => `${formatIp(address)}/${subnet.prefix}`)
        .filter((address) => !present.includes(address))
        .map((address) => `the address ${address}`);
      const routing = await missingRouting(netnsPath, routingOf(record, index));
      return [
        ...(link.mac === mac ? [] : [`the MAC address is ${link.mac}, expected ${mac}`]),
        ...[...addresses, ...routing].map((part) => `${part} is missing`),
      ];
    });
    return found ?? [`the network namespace ${request.netnsPath} is gone`];
  }
}

function interfaceOf(record: AttachmentRecord): LeasedInterface {
  const { network, request, mtuBytes } = record;
  const keptAs = keptAsOf(record);
  return leasedInterface(network, record, {
    device: request.ifName,
    keptAs,
    mtuBytes,
    canHaveIpv6: true,
  });
}

function routingOf(record: AttachmentRecord, index: number): AttachmentRouting {
  const { request, network, hasNames } = record;
  return {
    device: request.ifName,
    index,
    table: tableOf(record),
    families: familiesOf(record),
    hasDefaultRoutes: request.isChained !== true,
    domain: hasNames ? network.name : undefined,
  };
}

function keptAsOf({ id }: AttachmentRecord): string {
  return `attachment ${id}`;
}

function tableOf({ id }: AttachmentRecord): string {
  return `weft-${id}`;
}
