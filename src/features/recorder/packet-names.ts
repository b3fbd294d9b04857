import { AddressWords } from '../../core/net/address-words.ts';
import { formatIp, type Ip, parseIp } from '../../core/net/ip.ts';
import { ETHERTYPE_ARP, ETHERTYPE_IPV4, ETHERTYPE_IPV6 } from '../../core/net/packet.ts';
import { LAYOUT } from '../../fast-path/bytecode.ts';
import type { PacketRecord } from '../../fast-path/record-rings.ts';
import { type Named, namedTask } from '../../node/common/find-named.ts';
import type { EndpointRecord } from '../../node/gossip/announcements.ts';
import { TEXT_CHARS_MAX } from '../../protocol/messages/recorder-messages.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';
import { HOST_SCOPE } from '../../routing-mesh/verdict.ts';
import { type RuleNames, verdictText } from '../diagnostics/capture-target.ts';
import {
  FILTER_NAMES,
  type FilterName,
  type PacketFilter,
  type RecordedPacket,
} from './recording.ts';

/** Minimum length of the prefix of an ID in a filter. No node can tell whether a prefix is unique. */
const ID_PREFIX_MIN = 6;
/** Offsets of the source and destination address in a frame, and their family, by EtherType. */
const ADDRESSES: ReadonlyMap<number, readonly [number, number, 4 | 6]> = new Map([
  [ETHERTYPE_IPV4, [26, 30, 4]],
  [ETHERTYPE_IPV6, [22, 38, 6]],
  [ETHERTYPE_ARP, [28, 38, 4]],
]);
const SIDES: Readonly<Record<number, string>> = {
  [LAYOUT.fromTask]: 'tasks',
  [LAYOUT.fromHost]: 'host',
  [LAYOUT.fromPeer]: 'peers',
};

/** Endpoint, with the monotonic time until which it has existed. */
export interface PastEndpoint {
  readonly record: Omit<EndpointRecord, 'state' | 'primary'>;
  readonly untilUs: number;
}

/** Owner of an address: a task, a VIP or a gateway. */
interface Party {
  readonly label: string;
  readonly service?: Named | undefined;
  readonly task?: Named;
  readonly untilUs: number;
}

export interface PacketNamesSource {
  readonly assignments: Pick<AssignmentSet, 'networks' | 'services'> | undefined;
  /** Endpoints in the order of their ends. The current endpoints come last. */
  readonly endpoints: Iterable<PastEndpoint>;
  readonly ruleName: RuleNames;
}

/** Names of the networks and addresses in recorded packets, as they were at the packets' times. */
export class PacketNames {
  readonly #ruleName: RuleNames;
  /** Networks by VNI. The maps are BOUNDED by the assignments and the source's endpoints. */
  readonly #networks = new Map<number, Named>();
  /** Successive owners, by network ID and address or MAC. Ingress VIPs have an empty network ID. */
  readonly #parties = new Map<string, Party[]>();
  readonly #services: ReadonlyMap<string, Named>;
  readonly #tasks: Named[] = [];
  readonly #address = new AddressWords();

  constructor({ assignments, endpoints, ruleName }: PacketNamesSource) {
    const { networks = [], services = [] } = assignments ?? {};
    const untilUs = Number.POSITIVE_INFINITY;
    this.#ruleName = ruleName;
    this.#services = new Map(services.map((service) => [service.id, service]));
    for (const network of networks) {
      this.#networks.set(network.vni, network);
      if (network.ingress) this.#networks.set(HOST_SCOPE, network);
      const gateways = parseAll(network.gateway, network.gateway6);
      this.#add(network.id, gateways, { label: 'gateway', untilUs });
    }
    for (const service of services) {
      const party = { label: `VIP of ${service.name}`, service, untilUs };
      for (const { networkId, address, address6 } of service.vips) {
        this.#add(networkId, parseAll(address, address6), party);
      }
      this.#add('', parseAll(service.ingressVip, service.ingressVip6), party);
    }
    for (const { record, untilUs } of endpoints) {
      const { taskId: id, names = [], address, address6, mac } = record;
      const task = namedTask({ id, name: names[0] ?? id });
      const party = {
        label: task.name,
        service: this.#services.get(record.serviceId),
        task,
        untilUs,
      };
      this.#add(record.networkId, [address, address6, `mac ${mac}`], party);
      this.#tasks.push(task);
    }
  }

  /** Returns the filters that name nothing that this node knows. */
  unknown(filter: PacketFilter): FilterName[] {
    const known = {
      network: [...this.#networks.values()],
      service: [...this.#services.values()],
      task: this.#tasks,
    };
    return FILTER_NAMES.filter(
      (name) =>
        filter[name] !== undefined && !known[name].some((one) => isNamed(one, filter[name])),
    );
  }

  /** Describes a matching record. `originUs` is the wall-clock time of monotonic zero. */
  describe(
    record: PacketRecord,
    filter: PacketFilter,
    originUs: number,
  ): RecordedPacket | undefined {
    const { headers, timeUs, omitted } = record;
    const network = this.#networks.get(record.vni);
    if (!isNamed(network, filter.network)) return undefined;
    const find = (key: Ip | string | undefined): Party | undefined =>
      key === undefined ? undefined : this.#find(network?.id ?? '', key, timeUs);
    const view = new DataView(headers.buffer, headers.byteOffset, headers.length);
    const [source, destination] = this.#addresses(view);
    const sourceMac = headers.length < 12 ? 0 : view.getUint16(6) * 2 ** 32 + view.getUint32(8);
    // The MAC names a task that sends from another address, and the backend behind a VIP.
    const byMac = record.sender === LAYOUT.fromTask ? find(`mac ${sourceMac}`) : undefined;
    const [from, to] = [byMac ?? find(source), find(destination)];
    const receiver = find(`mac ${record.receiver}`);
    const parties = [from, to, receiver];
    if (!parties.some((party) => isNamed(party?.task, filter.task))) return undefined;
    if (!parties.some((party) => isNamed(party?.service, filter.service))) return undefined;
    const isAnswer = (record.sender & LAYOUT.fromSwitch) !== 0;
    const path = [from?.label ?? textOf(source), to?.label ?? textOf(destination)];
    if (receiver !== undefined && receiver.label !== to?.label) path.push(receiver.label);
    const remarks = [
      path.join(' > '),
      isAnswer ? 'answer of weft' : undefined,
      verdictText(record, this.#ruleName),
      omitted > 0 ? `sample after ${omitted} omitted packets` : undefined,
    ];
    return {
      timeUs: Math.round(originUs + timeUs),
      network: network?.name ?? `vni-${record.vni}`,
      side: SIDES[record.sender & ~LAYOUT.fromSwitch] ?? 'unknown',
      isAnswer,
      frameBytes: record.frameBytes,
      headers: Buffer.from(headers).toString('base64'),
      comment: remarks.filter(Boolean).join('; ').slice(0, TEXT_CHARS_MAX),
      omitted,
    };
  }

  #addresses(view: DataView): readonly Ip[] {
    const offsets = view.byteLength < 14 ? undefined : ADDRESSES.get(view.getUint16(12));
    if (offsets === undefined) return [];
    const [source, destination, family] = offsets;
    if (view.byteLength < destination + (family === 6 ? 16 : 4)) return [];
    return [source, destination].map((at) => {
      this.#address.read(view, at, family);
      return this.#address.toIp();
    });
  }

  /** Returns the owner of a key at a time, or else its last owner. */
  #find(networkId: string, key: Ip | string, timeUs: number): Party | undefined {
    const owners = this.#parties.get(`${networkId} ${key}`) ?? this.#parties.get(` ${key}`);
    return owners?.find(({ untilUs }) => untilUs >= timeUs) ?? owners?.at(-1);
  }

  #add(networkId: string, keys: readonly (Ip | string | undefined)[], party: Party): void {
    for (const key of keys) {
      if (key === undefined) continue;
      const name = `${networkId} ${key}`;
      this.#parties.set(name, [...(this.#parties.get(name) ?? []), party]);
    }
  }
}

/** Checks whether `reference` names an object. An undefined reference matches everything. */
export function isNamed(object: Named | undefined, reference: string | undefined): boolean {
  if (reference === undefined || object === undefined) return reference === undefined;
  const { id, name, aliases = [] } = object;
  if (reference === name || reference === id || aliases.includes(reference)) return true;
  return reference.length >= ID_PREFIX_MIN && id.startsWith(reference);
}

function parseAll(...addresses: readonly (string | undefined)[]): Ip[] {
  return addresses.flatMap((address) => (address === undefined ? [] : parseIp(address)));
}

function textOf(address: Ip | undefined): string {
  return address === undefined ? 'unknown' : formatIp(address);
}
