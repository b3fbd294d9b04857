import { AddressWords } from '../../../core/net/address-words.ts';
import { formatIp, type Ip } from '../../../core/net/ip.ts';
import { ETHERTYPE_ARP, ETHERTYPE_IPV4, ETHERTYPE_IPV6 } from '../../../core/net/packet.ts';
import { LAYOUT } from '../../../dataplane/fast-path/bpf/bytecode.ts';
import type { PacketRecord } from '../../../dataplane/fast-path/bpf/record-rings.ts';
import type { Named } from '../../../node/common/find-named.ts';
import type { EndpointRecord } from '../../../node/gossip/announcements.ts';
import { TEXT_CHARS_MAX } from '../../../protocol/messages/recorder-messages.ts';
import type { AssignmentSet } from '../../../protocol/session-protocol.ts';
import { HOST_SCOPE } from '../../../routing-mesh/verdict.ts';
import {
  AddressOwners,
  type NamedNetwork,
  type OwnedKey,
  type Owner,
} from '../node/address-owners.ts';
import { type RuleNames, verdictText } from '../node/capture-target.ts';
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

export interface PacketNamesSource {
  readonly assignments: Pick<AssignmentSet, 'networks' | 'services'> | undefined;
  /** Endpoints in the order of their ends. The current endpoints come last. */
  readonly endpoints: Iterable<PastEndpoint>;
  readonly ruleName: RuleNames;
}

/** Names of the networks and addresses in recorded packets, as they were at the packets' times. */
export class PacketNames {
  readonly #ruleName: RuleNames;
  /** Networks by VNI. BOUNDED by the assignments. */
  readonly #networks = new Map<number, NamedNetwork>();
  readonly #services: readonly Named[];
  readonly #owners: AddressOwners;
  readonly #address = new AddressWords();

  constructor({ assignments, endpoints: past, ruleName }: PacketNamesSource) {
    const { networks = [], services = [] } = assignments ?? {};
    const endpoints = Array.from(past, ({ record, untilUs }) => ({ ...record, untilUs }));
    this.#ruleName = ruleName;
    this.#services = services;
    this.#owners = new AddressOwners({ networks, services, endpoints });
    for (const network of networks) {
      this.#networks.set(network.vni, network);
      if (network.ingress) this.#networks.set(HOST_SCOPE, network);
    }
  }

  /** Returns the filters that name nothing that this node knows. */
  unknown(filter: PacketFilter): FilterName[] {
    const known = {
      network: [...this.#networks.values()],
      service: this.#services,
      task: this.#owners.tasks,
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
    const find = (key: OwnedKey | undefined): Owner | undefined =>
      key === undefined ? undefined : this.#find(network?.vni ?? HOST_SCOPE, key, timeUs);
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
    const path = [labelOf(from) ?? textOf(source), labelOf(to) ?? textOf(destination)];
    const backend = labelOf(receiver);
    if (backend !== undefined && backend !== labelOf(to)) path.push(backend);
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

  /** Returns the owner of a key at a time, or else its last owner. Any network has ingress VIPs. */
  #find(scope: number, key: OwnedKey, timeUs: number): Owner | undefined {
    const own = this.#owners.at(scope, key);
    const owners = own.length > 0 ? own : this.#owners.at(HOST_SCOPE, key);
    return owners.find(({ untilUs = timeUs }) => untilUs >= timeUs) ?? owners.at(-1);
  }
}

/** Checks whether `reference` names an object. An undefined reference matches everything. */
export function isNamed(object: Named | undefined, reference: string | undefined): boolean {
  if (reference === undefined || object === undefined) return reference === undefined;
  const { id, name, aliases = [] } = object;
  if (reference === name || reference === id || aliases.includes(reference)) return true;
  return reference.length >= ID_PREFIX_MIN && id.startsWith(reference);
}

function labelOf(owner: Owner | undefined): string | undefined {
  return owner?.kind === 'vip'
    ? `VIP of ${owner.service?.name}`
    : (owner?.task?.name ?? owner?.kind);
}

function textOf(address: Ip | undefined): string {
  return address === undefined ? 'unknown' : formatIp(address);
}
