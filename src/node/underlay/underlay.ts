import type { Public, Random } from '../../core/capabilities.ts';
import { type Ip, isIpv6, parseIp, parseIpv6 } from '../../core/net/ip.ts';
import { Scope } from '../../core/scope.ts';
import type { RecorderMemory } from '../../dataplane/capture/capture-memory.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import { DataPlane } from '../../dataplane/data-plane.ts';
import type { ProbedPeer } from '../../dataplane/noise/direct-paths.ts';
import { MESSAGE_DIRECT_PROBE } from '../../dataplane/noise/direct-probes.ts';
import type { PacketThread } from '../../dataplane/packet-thread.ts';
import type { TablesIo } from '../../dataplane/table-files.ts';
import type { Disk } from '../../io/disk.ts';
import { encryptionOf, encryptsEveryNetwork } from '../../protocol/options/encryption-mode.ts';
import type { AssignmentSet, NetworkAssignment } from '../../protocol/session-protocol.ts';
import { IPV6_MTU_BYTES_MIN } from '../../routing-mesh/too-big.ts';
import { innerMtuBytes, type TunnelKind } from '../../vxlan/overhead.ts';
import { type Identity, sourceAddressOf } from '../files/identity.ts';
import { Encryption, encryptedPeers } from './encryption.ts';
import type { FastPath, FastPathOptions } from './fast-path.ts';
import { PathMonitor } from './path-monitor.ts';
import { PeerSlots } from './peer-slots.ts';
import type { QueueDrops } from './queue-drops.ts';
import { hasNat, SitePaths } from './site-paths.ts';

/** Threads, sockets and memory of a data plane. All but the threads outlive the agent. */
export interface DataPlaneIo extends TablesIo {
  openFastPath(options: FastPathOptions): Promise<Public<FastPath>>;
  openRecorder(bytes: number, recordsFd: number | undefined): RecorderMemory;
  /** Returns at least `count` sockets of the data path port. */
  openSockets(anyAddress: Ip, port: number, count: number): readonly number[];
  queueDrops(sockets: readonly number[]): Public<QueueDrops>;
  threads(count: number): readonly PacketThread[];
  /** Warns, until `scope` closes, when the tables lack room. */
  watchRoom(scope: Scope): void;
  removeTables(): Promise<void>;
}

export interface UnderlayTransportDeps {
  readonly scope: Scope;
  readonly random: Random;
  readonly io: { readonly disk: Disk; readonly dataPlane: DataPlaneIo };
  /** Called when a packet thread dies. */
  readonly onFailure: (error: Error) => void;
  /** Called with the id of a switch port whose interface was deleted. */
  readonly onPortGone: (portId: number) => void;
}

export interface UnderlayTransportOptions extends FastPathOptions {
  readonly identity: Identity;
  readonly encryptionKey: Uint8Array;
  /** MTU of the interface that has the node's source address, in bytes. */
  readonly underlayMtuBytes: number;
  /** False if the kernel must not segment or coalesce UDP datagrams (GSO, GRO). */
  readonly udpSegmentation: boolean;
  readonly runDir: string;
}

/** Transport of packets to the peers: data plane, path monitor and encrypted channels. */
export class UnderlayTransport {
  readonly dataPlane: DataPlane;
  readonly fastPath: Public<FastPath>;
  /** Rings of the recorder. Undefined if the recorder is off. */
  readonly recorder: RecorderMemory | undefined;
  /** Index of each peer in the data plane's traffic counters. */
  readonly slots: PeerSlots;
  readonly paths: PathMonitor;
  readonly encryption: Encryption;
  readonly site: SitePaths;
  readonly queueDrops: Public<QueueDrops>;
  /** True if the MTU of every network must leave room for encryption. */
  encryptsEveryNetwork = false;
  /** No child of the node's scope, because handshakes go on until the packet threads stop. */
  readonly #scope: Scope;
  readonly #underlayMtuBytes: number;
  readonly #ipv6: boolean;
  readonly #hasNat: boolean;
  /** Peers of the assignments, and former ones whose tasks still drain. */
  #listed: readonly ProbedPeer[] = [];
  #leaving: readonly ProbedPeer[] = [];

  private constructor(
    deps: UnderlayTransportDeps,
    options: UnderlayTransportOptions,
    {
      dataPlane,
      fastPath,
      recorder,
    }: Pick<UnderlayTransport, 'dataPlane' | 'fastPath' | 'recorder'>,
    sockets: readonly number[],
  ) {
    const { random } = deps;
    const scope = new Scope(deps.scope);
    const { identity, encryptionKey: privateKey, underlayMtuBytes } = options;
    const { clusterId, generation, advertiseAddress } = identity;
    this.#scope = scope;
    this.fastPath = scope.own(fastPath);
    this.recorder = recorder && scope.own(recorder);
    this.dataPlane = scope.own(dataPlane);
    this.queueDrops = deps.io.dataPlane.queueDrops(sockets);
    this.#underlayMtuBytes = underlayMtuBytes;
    this.#ipv6 = isIpv6(parseIp(advertiseAddress));
    const apply = (commands: readonly DataPlaneCommand[]) => dataPlane.apply(commands);
    this.slots = new PeerSlots(dataPlane.peerCounters);
    const sentDatagrams = (address: Ip): number =>
      dataPlane.peerCounters.total(this.slots.slotOf(address), 'datagrams-out');
    this.paths = new PathMonitor(
      { scope, random, apply: (commands) => scope.detach('paths', apply(commands)), sentDatagrams },
      { linkMtuBytes: underlayMtuBytes, ipv6: this.#ipv6 },
    );
    this.encryption = new Encryption(
      { scope, random, apply, directAddressOf: (vtep) => this.site.routeTo(vtep).directAddress },
      { privateKey, clusterId, generation },
    );
    const own = {
      vtep: parseIp(advertiseAddress),
      localAddress: parseIp(sourceAddressOf(identity)),
    };
    this.#hasNat = hasNat(own);
    this.site = new SitePaths(
      {
        scope,
        random,
        disk: deps.io.disk,
        identity: this.encryption.identity,
        apply: (commands) => scope.detach('direct paths', apply(commands)),
      },
      { own, file: `${options.runDir}/direct-paths.json` },
    );
  }

  /**
   * Opens the VTEP and starts the threads. Packets queue until {@link DataPlane.serve}.
   *
   * @throws {Error} if the VXLAN port is in use, or the connection table cannot be mapped
   */
  static async open(
    deps: UnderlayTransportDeps,
    options: UnderlayTransportOptions,
  ): Promise<UnderlayTransport> {
    const io = deps.io.dataPlane;
    const fastPath = await io.openFastPath(options);
    const { recorderBytes = 0 } = options;
    let recorder: RecorderMemory | undefined;
    try {
      if (recorderBytes > 0) {
        recorder = io.openRecorder(recorderBytes, fastPath.programs?.recordsFd);
      }
      return await UnderlayTransport.#start(deps, options, { fastPath, recorder });
    } catch (error) {
      recorder?.close();
      await fastPath.abandon();
      await fastPath.close();
      throw error;
    }
  }

  static async #start(
    deps: UnderlayTransportDeps,
    options: UnderlayTransportOptions,
    { fastPath, recorder }: Pick<UnderlayTransport, 'fastPath' | 'recorder'>,
  ): Promise<UnderlayTransport> {
    const { random, onFailure, onPortGone } = deps;
    const io = deps.io.dataPlane;
    const { identity, packetThreads, underlayMtuBytes: linkMtuBytes } = options;
    const { udpSegmentation } = options;
    const source = parseIp(sourceAddressOf(identity));
    // A missing address cannot be a socket's source, so let the kernel choose one.
    const vtepAddress = options.isAddressMissing ? anyAddress(source) : source;
    const sockets = io.openSockets(anyAddress(source), identity.dataPathPort, packetThreads);
    let transport: UnderlayTransport | undefined;
    const dataPlane = await DataPlane.start(
      random,
      {
        vtepAddress,
        held: true,
        io,
        linkMtuBytes,
        udpSegmentation,
        capacity: options.maxConnections,
        entries: fastPath.entries,
        abandonedEntries: fastPath.abandonedEntries,
        onResizeFailure: (error) =>
          deps.scope.log.warn({ error: String(error) }, 'cannot resize the fast path'),
        onConnectionsLost: (count) =>
          deps.scope.log.warn({ count }, 'max-connections leaves no room for open connections'),
        recorder: recorder?.place,
        onFailure,
        onPortGone,
        sockets,
        onNoticeRefused: (error) =>
          deps.scope.log.error({ error }, 'the data plane refused table entries'),
        onPath: (event) => transport?.paths.handleEvent(event),
        onSecureEvent: (event) => {
          const isProbe = event.kind === 'handshake' && event.bytes[0] === MESSAGE_DIRECT_PROBE;
          if (isProbe) transport?.site.receive(event.address, event.bytes);
          else transport?.encryption.receive(event);
        },
      },
      io.threads(packetThreads),
    );
    transport = new UnderlayTransport(deps, options, { dataPlane, fastPath, recorder }, sockets);
    await fastPath.connect(dataPlane);
    return transport;
  }

  /** MTU of new interfaces on networks without the option `encrypted`, in bytes. */
  get innerMtuBytes(): number {
    return this.mtuBytesOn({ encrypted: false });
  }

  /** Returns the underlay MTU minus a network's encapsulation overhead. */
  mtuBytesOn({ encrypted = false }: Pick<NetworkAssignment, 'encrypted'>): number {
    const kind = { ipv6: this.#ipv6, encrypted, mayBeEncrypted: this.encryptsEveryNetwork };
    return interfaceMtuBytes(this.#underlayMtuBytes, kind);
  }

  /** Takes the peers and the encryption mode of assignments. Must precede their networks. */
  define(assignments: AssignmentSet, isDraining: (nodeId: string) => boolean): void {
    const listed = encryptedPeers(assignments);
    const ids = new Set(listed.map(({ nodeId }) => nodeId));
    const before = [...this.#listed, ...this.#leaving];
    this.#listed = listed;
    this.#leaving = before.filter(({ nodeId }) => !ids.has(nodeId) && isDraining(nodeId));
    const peers = [...this.#leaving, ...listed];
    this.encryption.setPeers(
      peers.map((one) => ({ ...one, isPinned: this.#hasNat || hasNat(one) })),
    );
    this.site.define(peers, encryptionOf(assignments));
    this.encryptsEveryNetwork = encryptsEveryNetwork(assignments);
  }

  isLeaving(nodeId: string): boolean {
    return this.#leaving.some((peer) => peer.nodeId === nodeId);
  }

  /** Returns the drops of the packet threads, and of the queues in front of them, by reason. */
  drops(): Record<string, number> {
    return { ...this.dataPlane.counters.drops(), ...this.queueDrops.read() };
  }

  /** Stops the packet threads. Later packets queue in the kernel until the agent restarts. */
  async close(): Promise<void> {
    await this.#scope.close();
  }
}

function anyAddress(like: Ip): Ip {
  return isIpv6(like) ? parseIpv6('::') : 0;
}

/**
 * Returns the MTU of a task's interface. The cluster's mode of encryption never takes IPv6 from a
 * network, because the mode can change under running tasks. The egress fragments instead.
 */
export function interfaceMtuBytes(
  linkMtuBytes: number,
  kind: TunnelKind & { readonly mayBeEncrypted: boolean },
): number {
  const ownBytes = innerMtuBytes(linkMtuBytes, kind);
  if (!kind.mayBeEncrypted) return ownBytes;
  const sealedBytes = innerMtuBytes(linkMtuBytes, { ...kind, encrypted: true });
  return ownBytes < IPV6_MTU_BYTES_MIN ? sealedBytes : Math.max(sealedBytes, IPV6_MTU_BYTES_MIN);
}
