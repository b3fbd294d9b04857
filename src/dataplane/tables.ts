import { invariant } from '../core/invariant.ts';
import { formatMac, isInterfaceMac } from '../core/net/address.ts';
import { AddressWords } from '../core/net/address-words.ts';
import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP, PROTO_UDP } from '../core/net/packet.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import type { MeshService } from '../routing-mesh/service-table.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import { Endpoint, type EndpointNames, Network } from '../vxlan/fdb.ts';
import type { CaptureHooks } from './capture/capture-hooks.ts';
import type { DataPlaneCommand, SecureCommand, ThreadPlace, ThreadStatus } from './commands.ts';
import { TableChanges } from './fast-path/bpf/table-changes.ts';
import type { MulticastCommand } from './multicast/multicast-commands.ts';
import type { OffloadFacts } from './offload-report.ts';
import { type Peer, PeerAddress, type Peers } from './peers.ts';
import { Port, shareOfPort } from './port.ts';
import { RuleJudge } from './rules/rule-judge.ts';
import type { SecureSessions } from './secure/secure-sessions.ts';
import type { Switch } from './switch.ts';

export interface PortListener {
  readonly added: (port: Port) => void;
  readonly removed: (port: Port) => void;
}

export interface ProbeSender {
  readonly send: (command: Command<'probe'>) => void;
}

/** Commands for the forwarding tables: all that the packet loop does not carry out elsewhere. */
export type TableCommand = Exclude<
  DataPlaneCommand,
  | SecureCommand
  | MulticastCommand
  | { kind: 'setMissTap' | 'inject' | 'deliver' | 'endHostFlows' | 'setStandby' }
>;

type Command<Kind extends DataPlaneCommand['kind']> = Extract<
  DataPlaneCommand,
  { readonly kind: Kind }
>;

export interface TablesDeps {
  readonly vswitch: Switch;
  readonly mesh: Mesh;
  readonly peers: Peers;
  readonly secure: SecureSessions;
  readonly listener: PortListener;
  readonly probes: ProbeSender;
  readonly hooks: CaptureHooks;
  readonly place: ThreadPlace;
  /** Offloads available on the underlay sockets. */
  readonly underlay: Pick<OffloadFacts, 'segmentation' | 'gro'>;
}

/** Updater of one packet thread's forwarding tables, driven by the control thread's commands. */
export class Tables {
  /** Changes that can outdate entries of the fast path. The caller clears them after each batch. */
  readonly changes: TableChanges = new TableChanges();
  readonly rules: RuleJudge;
  readonly #switch: Switch;
  readonly #mesh: Mesh;
  readonly #peers: Peers;
  readonly #secure: SecureSessions;
  readonly #probes: ProbeSender;
  readonly #hooks: CaptureHooks;
  readonly #listener: PortListener;
  readonly #place: ThreadPlace;
  readonly #underlay: TablesDeps['underlay'];
  /** Switch ports by ID. BOUNDED by the network attachments of this node's tasks. */
  readonly #ports = new Map<number, Port>();

  constructor(deps: TablesDeps) {
    this.#switch = deps.vswitch;
    this.rules = new RuleJudge(deps.vswitch.networks);
    this.#mesh = deps.mesh;
    this.#peers = deps.peers;
    this.#secure = deps.secure;
    this.#listener = deps.listener;
    this.#probes = deps.probes;
    this.#hooks = deps.hooks;
    this.#place = deps.place;
    this.#underlay = deps.underlay;
  }

  port(id: number): Port | undefined {
    return this.#ports.get(id);
  }

  ports(): Iterable<Port> {
    return this.#ports.values();
  }

  /** @throws {Error} for an unknown network, a reused port ID or an invalid port MAC */
  apply(command: TableCommand): void {
    switch (command.kind) {
      case 'setNetwork':
        this.#setNetwork(command);
        return;
      case 'removeNetwork':
        this.#removeNetwork(command.vni);
        return;
      case 'addPort':
        this.#addPort(command);
        return;
      case 'addHostPort':
        this.#addHostInterface(command);
        return;
      case 'removePort':
        this.#removePort(command.id);
        return;
      case 'setPortService':
        this.#setPortService(command);
        return;
      case 'changeRules':
        this.rules.apply(command.change);
        return;
      case 'setEndpoint':
        this.#setEndpoint(command);
        return;
      case 'removeEndpoint':
        this.#removeEndpoint(command);
        return;
      case 'setVtep':
        this.#setVtep(command);
        return;
      case 'removeVtep':
        this.#removeVtep(command);
        return;
      case 'setDirectPath':
        this.#setDirectPath(command);
        return;
      case 'setEncryption':
        this.#peers.setModes(command.send, command.accept);
        for (const peer of this.#peers) this.#pathChanged(peer);
        return;
      case 'setFastPathPort':
        this.#setFastPathPort(command);
        return;
      case 'setPathMtu':
        this.#setPathMtu(command);
        return;
      case 'probe':
        if (this.#place.index === 0) this.#probes.send(command);
        return;
      case 'setService':
        this.#setService(command.service);
        return;
      case 'removeService':
        this.#mesh.removeService(command.scope, command.vip);
        return;
      case 'setCapture':
        this.#setCapture(command);
        return;
      case 'clearCapture':
        this.#hooks.clear(command.id);
        return;
    }
  }

  status(): ThreadStatus {
    const networks = [...this.#switch.networks.values()];
    return {
      ports: this.#ports.size,
      networks: networks.length,
      endpoints: networks.reduce((sum, network) => sum + network.size, 0),
      vteps: this.#peers.size,
      services: this.#mesh.size,
      flows: {
        tcp: this.#mesh.table.mappings(PROTO_TCP),
        udp: this.#mesh.table.mappings(PROTO_UDP),
        icmp: this.#mesh.table.mappings(PROTO_ICMP) + this.#mesh.table.mappings(PROTO_ICMPV6),
      },
      aead: this.#secure.aeadName,
      offloads: this.#offloads(),
    };
  }

  #offloads(): OffloadFacts {
    const ports = [...this.#ports.values()];
    const errors = [...this.#peers]
      .map((peer) => peer.segmentError || peer.secureDestination.segmentError)
      .filter((error) => error !== 0);
    return {
      ...this.#underlay,
      peers: this.#peers.size,
      refusedPeers: errors.length,
      segmentError: errors[0] ?? 0,
      ports: ports.length,
      portsWithoutTcp: ports.filter((port) => !port.takesSuperframes(PROTO_TCP)).length,
      portsWithoutUdp: ports.filter((port) => !port.takesSuperframes(PROTO_UDP)).length,
    };
  }

  #network(vni: number): Network<Port, Peer> {
    const network = this.#switch.networks.get(vni);
    invariant(network !== undefined, `VNI ${vni} has a network before anything is put on it`);
    return network;
  }

  #setNetwork(command: Command<'setNetwork'>): void {
    const { vni, encrypted } = command;
    if (encrypted === true) this.#secure.encryptedVnis.add(vni);
    else this.#secure.encryptedVnis.delete(vni);
    const hasFastPath = encrypted !== true && command.fastPath !== false;
    const network = new Network<Port, Peer>(vni, { ...command, hasFastPath });
    this.changes.scope(vni);
    for (const endpoint of this.#switch.networks.get(vni)?.endpoints() ?? []) network.set(endpoint);
    this.#switch.setNetwork(network);
  }

  #removeNetwork(vni: number): void {
    const network = this.#switch.networks.get(vni);
    this.#switch.removeNetwork(vni);
    this.changes.scope(vni);
    this.#secure.encryptedVnis.delete(vni);
    for (const endpoint of network?.endpoints() ?? []) {
      this.changes.departed.add(vni, endpoint);
      this.#released(endpoint);
    }
  }

  #addPort(command: Command<'addPort'>): void {
    const { id, fds, vni, mac } = command;
    if (!isInterfaceMac(mac)) {
      throw new RangeError(
        `Cannot serve a port with the MAC ${formatMac(mac)}: expected a unicast MAC other than the gateway's`,
      );
    }
    const port = new Port({ ...command, ...shareOfPort(id, fds, this.#place), scope: vni });
    const network = this.#network(vni);
    const conflicts = network.conflicts(command);
    network.set(new Endpoint<Port, Peer>(command, { port }));
    for (const conflict of conflicts) this.#released(conflict);
    this.#arrived(network.vni, command);
    this.#serve(port);
  }

  #setPortService({ id, serviceId }: Command<'setPortService'>): void {
    const port = this.#ports.get(id);
    const endpoint = port && this.#switch.networks.get(port.scope)?.byAddress(port.address);
    if (port === undefined || endpoint?.port !== port) return;
    endpoint.serviceId = serviceId;
    this.#arrived(port.scope, endpoint);
  }

  #arrived(scope: number, endpoint: EndpointNames): void {
    if (this.rules.hasRules) this.changes.arrived.add(scope, endpoint);
  }

  #addHostInterface(command: Command<'addHostPort'>): void {
    const { id, fds } = command;
    const share = shareOfPort(id, fds, this.#place);
    const port = new Port({ ...command, ...share, scope: HOST_SCOPE });
    this.#switch.hostInterface = port;
    this.#serve(port);
  }

  #serve(port: Port): void {
    invariant(!this.#ports.has(port.id), `port id ${port.id} is used once`);
    if (!this.#underlay.segmentation) port.refuseSuperframes(PROTO_UDP);
    this.#ports.set(port.id, port);
    this.changes.endpoint(port);
    this.#listener.added(port);
  }

  #removePort(id: number): void {
    const port = this.#ports.get(id);
    if (port === undefined) return;
    this.#ports.delete(id);
    this.changes.endpoint(port);
    this.#listener.removed(port);
    if (this.#switch.hostInterface === port) this.#switch.hostInterface = undefined;
    const network = this.#switch.networks.get(port.scope);
    if (network?.byAddress(port.address)?.port !== port) return;
    network.delete(port.address);
    this.changes.departed.add(port.scope, port);
  }

  #setEndpoint(command: Command<'setEndpoint'>): void {
    const network = this.#network(command.vni);
    const conflicts = network.conflicts(command);
    for (const { port } of conflicts) if (port !== undefined) return;
    const peer = this.#peers.at(command.vtep);
    peer.endpoints += 1;
    const endpoint = new Endpoint<Port, Peer>(command, { peer });
    network.set(endpoint);
    this.#arrived(command.vni, endpoint);
    this.changes.endpoint(endpoint);
    for (const conflict of conflicts) {
      if (conflict.peer !== peer) this.changes.departed.add(command.vni, conflict);
      this.#released(conflict);
    }
  }

  #removeEndpoint({ vni, address, vtep }: Command<'removeEndpoint'>): void {
    const network = this.#switch.networks.get(vni);
    const endpoint = network?.byAddress(address);
    if (endpoint?.peer?.address !== vtep) return;
    network?.delete(address);
    this.changes.departed.add(vni, endpoint);
    this.#released(endpoint);
  }

  #setVtep({ address, port, slot, changesUdpPorts }: Command<'setVtep'>): void {
    const peer = this.#peers.at(address);
    // A return flow records the port, and learns another port only from the next packet.
    if (peer.isKnown && peer.port !== port) this.#pathChanged(peer);
    this.#peers.add(address, port, slot);
    peer.changesUdpPorts = changesUdpPorts === true;
  }

  #removeVtep({ address }: Command<'removeVtep'>): void {
    const peer = this.#peers.find(AddressWords.of(address));
    if (peer !== undefined) this.#pathChanged(peer);
    this.#peers.remove(address);
  }

  #setDirectPath({ vtep, path }: Command<'setDirectPath'>): void {
    const peer = this.#peers.at(vtep);
    this.#pathChanged(peer);
    const local = path && { words: AddressWords.of(path.address), isPrivate: path.isPrivate };
    const direct = path?.isProved ? new PeerAddress(peer, path.address, path.port) : undefined;
    // The probes of the fast path port have tested the old path.
    if (!peer.destination.words.equals((direct ?? peer).words)) peer.fastPathPort = 0;
    this.#peers.setDirectPath(peer, local, direct);
  }

  /** Outdates the entries from and to a peer. */
  #pathChanged(peer: Peer): void {
    this.changes.vtep(peer.destination.words);
  }

  #setPathMtu({ address, mtuBytes }: Command<'setPathMtu'>): void {
    const peer = this.#peers.find(AddressWords.of(address));
    if (peer?.isKnown !== true) return;
    const before = peer.innerMtuBytes;
    peer.setPathMtu(mtuBytes);
    if (peer.innerMtuBytes !== before) this.#pathChanged(peer);
  }

  #setFastPathPort({ address, port }: Command<'setFastPathPort'>): void {
    const peer = this.#peers.find(AddressWords.of(address));
    if (peer?.isKnown !== true || peer.fastPathPort === port) return;
    peer.fastPathPort = port;
    this.#pathChanged(peer);
  }

  #setService(service: MeshService): void {
    const vip = AddressWords.of(service.vip);
    if (!this.#mesh.isVip(service.scope, vip)) this.changes.destination(vip);
    // A backend's state selects only new flows. The mesh reports the flows of a removed backend.
    this.#mesh.setService(service);
  }

  #setCapture({ id, filter, rings }: Command<'setCapture'>): void {
    const { index, count } = this.#place;
    const ring = rings[index];
    invariant(ring !== undefined, `capture ${id} has ${rings.length} rings for ${count} threads`);
    this.#hooks.set(id, filter, ring);
    for (const scope of filter.scopes) this.changes.scope(scope);
  }

  /** Notes an endpoint's removal at its VTEP, and deletes that peer if nothing else uses it. */
  #released(endpoint: Endpoint<Port, Peer>): void {
    const { peer } = endpoint;
    this.changes.endpoint(endpoint);
    if (peer === undefined) return;
    peer.endpoints -= 1;
    this.#peers.forgetUnused(peer);
  }
}
