import { isSameJson } from '../../core/json-values.ts';
import type { Ipv4 } from '../../core/net/address.ts';
import { formatIp, type Ip, isIpv6, parseIp } from '../../core/net/ip.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import type { MeshBackend, MeshService } from '../../routing-mesh/service-table.ts';
import type { EndpointRecord } from '../gossip/announcements.ts';
import {
  type Announced,
  type EndpointIndex,
  isAfter,
  isReachable,
  type PlacedVtep,
  type Touched,
} from '../gossip/endpoint-index.ts';
import { BackendPolicies, NO_TRAITS, type NodeTraits, readNodeTraits } from './backend-policies.ts';
import { eligibleBackends } from './eligible-backends.ts';
import {
  DefinitionReader,
  NO_DEFINITIONS,
  type SetNetwork,
  type TableDefinitions,
  type TableSources,
  type VipDefinition,
} from './table-definitions.ts';

type SetEndpoint = Extract<DataPlaneCommand, { kind: 'setEndpoint' }>;
type SetVtep = Extract<DataPlaneCommand, { kind: 'setVtep' }>;

/** Function that assigns each peer's VTEP an index in the data plane's traffic counters. */
export type PlaceVteps = (
  vteps: readonly PlacedVtep[],
) => readonly (PlacedVtep & { readonly slot: number })[];

/**
 * Desired forwarding tables, without switch ports, from the assignments and the gossiped endpoints.
 * Recomputes only what changed. BOUNDED by the networks, services, VTEPs and endpoints.
 */
export class DesiredTables {
  readonly #view: EndpointIndex;
  readonly #place: PlaceVteps;
  readonly #reader = new DefinitionReader();
  #definitions: TableDefinitions = NO_DEFINITIONS;
  #nodes: NodeTraits = NO_TRAITS;
  #networksChanged = false;
  readonly #changedVnis = new Set<number>();
  readonly #changedVips = new Set<string>();
  /** Like `#vteps`, `#endpoints` and `#services`, a copy of a table with all updates so far. */
  #networks: ReadonlyMap<number, SetNetwork> = new Map();
  #vteps: ReadonlyMap<Ip, SetVtep> = new Map();
  /** Remote endpoints in the forwarding tables, keyed by VNI and then by address. */
  readonly #endpoints = new Map<number, Map<Ipv4, SetEndpoint>>();
  /** VIPs with their backends, by {@link VipDefinition.key}. */
  readonly #services = new Map<string, MeshService>();

  constructor(view: EndpointIndex, place: PlaceVteps) {
    this.#view = view;
    this.#place = place;
  }

  /** Throws a `RangeError` for an invalid address or VNI, and then changes nothing. */
  define(sources: TableSources): void {
    const before = this.#definitions;
    const after = this.#reader.read(sources);
    this.#definitions = after;
    if (after.networks !== before.networks) this.#compareNetworks(before.networks, after.networks);
    for (const key of after.changedVips) this.#changedVips.add(key);
    const nodes = this.#nodes;
    this.#nodes = readNodeTraits(this.#view.self, sources.nodes ?? [], nodes, sources.sameSite);
    if (this.#nodes === nodes) return;
    for (const vip of after.vips.values())
      if (vip.balancing !== undefined) this.#changedVips.add(vip.key);
  }

  /** Returns the commands since the last call. A network is added first and removed last. */
  changes(): DataPlaneCommand[] {
    const touched = this.#view.takeTouched();
    const changes = new Changes();
    if (this.#networksChanged) this.#changeNetworks(changes);
    if (touched.vteps) this.#changeVteps(changes);
    this.#changeEndpoints(touched, changes);
    for (const service of touched.services) this.#addVipsOf(service);
    for (const key of this.#changedVips) this.#changeService(key, changes);
    this.#changedVips.clear();
    return changes.commands();
  }

  #compareNetworks(
    before: TableDefinitions['networks'],
    after: TableDefinitions['networks'],
  ): void {
    this.#networksChanged = true;
    for (const id of new Set([...before.keys(), ...after.keys()])) {
      const [was, is] = [before.get(id)?.vni, after.get(id)?.vni];
      if (was === is) continue;
      for (const vni of [was, is]) if (vni !== undefined) this.#changedVnis.add(vni);
      for (const service of this.#view.servicesOn(id)) this.#addVipsOf(service);
    }
  }

  #addVipsOf(serviceId: string): void {
    for (const { key } of this.#reader.vipsOf(serviceId)) this.#changedVips.add(key);
  }

  #changeNetworks(changes: Changes): void {
    this.#networksChanged = false;
    const before = this.#networks;
    const after = new Map([...this.#definitions.networks.values()].map((set) => [set.vni, set]));
    this.#networks = after;
    for (const vni of before.keys()) {
      if (!after.has(vni)) changes.remove({ kind: 'removeNetwork', vni });
    }
    for (const [vni, set] of after) {
      // Comparing network definitions as JSON is cheap, because they are few and small.
      if (!isSameJson(before.get(vni), set)) changes.set(set);
    }
  }

  /** Recomputes all VTEPs. They rarely change, and each counter slot depends on the whole set. */
  #changeVteps(changes: Changes): void {
    const before = this.#vteps;
    const after = new Map<Ip, SetVtep>();
    const placed = [...this.#place([...this.#view.vteps()])];
    // If two nodes claim one VTEP address, every node must pick the same UDP port.
    placed.sort((a, b) => (a.node < b.node ? -1 : 1));
    for (const { address, port, slot, changesUdpPorts } of placed) {
      const abilities = changesUdpPorts && { changesUdpPorts };
      after.set(address, { kind: 'setVtep', address, port, slot, ...abilities });
    }
    this.#vteps = after;
    for (const address of before.keys()) {
      if (!after.has(address)) changes.remove({ kind: 'removeVtep', address });
    }
    for (const [address, set] of after) {
      const was = before.get(address);
      const isSame = was?.port === set.port && was.slot === set.slot;
      if (!isSame || was.changesUdpPorts !== set.changesUdpPorts) changes.set(set);
    }
  }

  #changeEndpoints(touched: Touched, changes: Changes): void {
    for (const [networkId, addresses] of touched.addresses) {
      const network = this.#definitions.networks.get(networkId);
      if (network === undefined) continue;
      for (const address of addresses)
        this.#changeEndpoint(network.vni, networkId, address, changes);
    }
    if (this.#changedVnis.size === 0) return;
    const ids = new Map([...this.#definitions.networks].map(([id, { vni }]) => [vni, id]));
    for (const vni of this.#changedVnis) {
      const networkId = ids.get(vni);
      const held = this.#endpoints.get(vni)?.keys() ?? [];
      const announced = networkId === undefined ? [] : this.#view.addressesOf(networkId);
      for (const address of new Set([...held, ...announced])) {
        this.#changeEndpoint(vni, networkId, address, changes);
      }
    }
    this.#changedVnis.clear();
  }

  #changeEndpoint(
    vni: number,
    networkId: string | undefined,
    address: Ipv4,
    changes: Changes,
  ): void {
    const held = this.#endpoints.get(vni) ?? new Map<Ipv4, SetEndpoint>();
    const before = held.get(address);
    const after = networkId === undefined ? undefined : this.#endpoint(vni, networkId, address);
    if (after === undefined) {
      if (before === undefined) return;
      held.delete(address);
      if (held.size === 0) this.#endpoints.delete(vni);
      changes.remove({ kind: 'removeEndpoint', vni, address, vtep: before.vtep });
      return;
    }
    if (before !== undefined && isSameEndpoint(before, after)) return;
    held.set(address, after);
    this.#endpoints.set(vni, held);
    changes.set(after);
  }

  #endpoint(vni: number, networkId: string, address: Ipv4): SetEndpoint | undefined {
    const announced = this.#view.remoteAt(networkId, address);
    const vtep = announced?.by.vtep?.address;
    if (announced === undefined || vtep === undefined) return undefined;
    const { address6, mac, memberOf, serviceId } = announced.record;
    const ipv6 = address6 === undefined ? {} : { address6 };
    return {
      kind: 'setEndpoint',
      vni,
      address,
      ...ipv6,
      mac,
      vtep,
      serviceId: memberOf ?? serviceId,
    };
  }

  #changeService(key: string, changes: Changes): void {
    const before = this.#services.get(key);
    const definition = this.#definitions.vips.get(key);
    if (definition === undefined) {
      if (before === undefined) return;
      this.#services.delete(key);
      changes.remove({ kind: 'removeService', scope: before.scope, vip: before.vip });
      return;
    }
    const service =
      mappedService(definition, this.#definitions.networks) ?? this.#balancedService(definition);
    if (before !== undefined && isSameService(before, service)) return;
    this.#services.set(key, service);
    changes.set({ kind: 'setService', service });
  }

  #balancedService(definition: VipDefinition): MeshService {
    const { serviceId, balancing } = definition;
    const view = this.#view;
    const { networks } = this.#definitions;
    const service = meshService(definition, view.ofService(serviceId), networks, this.#nodes);
    if (balancing?.outlierDetection === false) return service;
    return view.ejections.mark(service, serviceId, view.ofService(serviceId), view.self);
  }
}

/** Commands of one update, in order: networks, then VTEPs and endpoints, then services. */
class Changes {
  readonly #removals: DataPlaneCommand[] = [];
  readonly #additions: DataPlaneCommand[] = [];

  remove(command: DataPlaneCommand): void {
    this.#removals.push(command);
  }

  set(command: DataPlaneCommand): void {
    this.#additions.push(command);
  }

  commands(): DataPlaneCommand[] {
    return [...this.#removals.reverse(), ...this.#additions];
  }
}

function isSameEndpoint(a: SetEndpoint, b: SetEndpoint): boolean {
  return (
    a.mac === b.mac && a.vtep === b.vtep && a.address6 === b.address6 && a.serviceId === b.serviceId
  );
}

/** Candidate backend: an endpoint and its address in the VIP's address family. */
interface Candidate {
  readonly announced: Announced;
  readonly address: Ip;
}

/** Computes a VIP's backends among the `announced` endpoints that are on `networks`. */
export function meshService(
  { scope, vip, gateway, networkId, taskId, serviceId, balancing, hasGroups }: VipDefinition,
  announced: Iterable<Announced>,
  networks: ReadonlyMap<string, SetNetwork>,
  nodes: NodeTraits = NO_TRAITS,
): MeshService {
  const all: Candidate[] = [];
  for (const one of announced) {
    const { record } = one;
    const isBehind = networkId === undefined ? record.primary : record.networkId === networkId;
    const address = addressLike(vip, record);
    if (!isBehind || address === undefined || !isReachable(one.by)) continue;
    // A host-mode port serves only its local task, even if a peer announces the same task id.
    if (taskId !== undefined && !(record.taskId === taskId && one.by.isSelf)) continue;
    all.push({ announced: one, address });
  }
  // Every node must build the same Maglev table, so the backends need a deterministic order. A host
  // that has joined again announces its tasks under two node IDs, until the old one has failed.
  const candidates = [
    ...new Map(all.sort(inOrder).map((one) => [one.announced.record.taskId, one])).values(),
  ];
  const policies = new BackendPolicies(balancing, nodes);
  const isEligible = eligibleBackends(
    candidates.map(({ announced }) => announced).filter((one) => policies.weightOf(one) > 0),
  );
  const backends = candidates.flatMap(({ announced, address }): MeshBackend[] => {
    const { taskId: id, state, networkId: on, closedPorts } = announced.record;
    const network = networks.get(on);
    if (network === undefined || state === 'warm') return [];
    const backend: MeshBackend = {
      id,
      address,
      scope: network.vni,
      weight: policies.weightOf(announced),
      state: isEligible(announced) ? 'active' : 'draining',
      ...(closedPorts && { closedPorts }),
      ...policies.flagsOf(announced),
    };
    return [backend];
  });
  const slots = policies.slotsOf(candidates.map(({ announced }) => announced));
  return { scope, vip, gateway, backends, ...slots, ...policies.settingsOf(serviceId, hasGroups) };
}

function isSameService(a: MeshService, b: MeshService): boolean {
  return (
    a.gateway === b.gateway &&
    a.serviceId === b.serviceId &&
    isSameJson(a.balancing, b.balancing) &&
    isSameJson(a.slots, b.slots) &&
    a.backends.length === b.backends.length &&
    a.backends.every((backend, index) => isSameBackend(backend, b.backends[index]))
  );
}

function isSameBackend(a: MeshBackend, b: MeshBackend | undefined): boolean {
  return (
    a.id === b?.id &&
    a.address === b.address &&
    a.scope === b.scope &&
    a.weight === b.weight &&
    a.state === b.state &&
    a.ramp === b.ramp &&
    a.canary === b.canary &&
    a.ejected === b.ejected &&
    a.preferred === b.preferred &&
    isSameJson(a.closedPorts, b.closedPorts)
  );
}

/** Returns the service behind the VIP of a port mapping, or undefined for any other VIP. */
function mappedService(
  definition: VipDefinition,
  networks: ReadonlyMap<string, SetNetwork>,
): MeshService | undefined {
  const { vip, endpoint, taskId: id = '' } = definition;
  if (endpoint === undefined) return undefined;
  const service = meshService(definition, [], networks);
  const scope = networks.get(endpoint.networkId)?.vni;
  const text = isIpv6(vip) ? endpoint.address6 : endpoint.address;
  if (scope === undefined || text === undefined) return service;
  const backend = { id, address: parseIp(text), scope, weight: 1, state: 'active' } as const;
  return { ...service, backends: [backend] };
}

function inOrder(a: Candidate, b: Candidate): number {
  const [idA, idB] = [a.announced.record.taskId, b.announced.record.taskId];
  if (idA !== idB) return idA < idB ? -1 : 1;
  const [textA, textB] = [formatIp(a.address), formatIp(b.address)];
  if (textA !== textB) return textA < textB ? -1 : 1;
  return isAfter(a.announced, b.announced) ? 1 : -1;
}

function addressLike(ip: Ip, { address, address6 }: EndpointRecord): Ip | undefined {
  return isIpv6(ip) ? address6 : address;
}
