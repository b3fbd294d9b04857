import type { Clock, Log, Random } from '../../core/capabilities.ts';
import { formatIpPort, type Ip, isIpv6, parseIp, parseIpv6 } from '../../core/ip.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import { DataPlane } from '../../dataplane/data-plane.ts';
import type { PacketThread } from '../../dataplane/packet-thread.ts';
import type { FdStore } from '../../io/linux/fd-store.ts';
import { openSharedPort } from '../../io/linux/shared-port.ts';
import { systemSchedule } from '../../io/system.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { innerMtuBytes } from '../../vxlan/overhead.ts';
import type { StepFailed } from '../common/shared-deps.ts';
import type { Identity } from '../files/identity.ts';
import { Encryption } from './encryption.ts';
import { PathMonitor } from './path-monitor.ts';
import { PeerSlots } from './peer-slots.ts';

/** What {@link UnderlayTransport} work with. */
export interface UnderlayTransportDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** Has the sockets of an earlier agent, and keeps these for the next one. */
  readonly keeper: FdStore;
  readonly failed: StepFailed;
  /** Told when a packet thread has died. */
  readonly onFailure: (error: Error) => void;
  /** Receives the port whose interface was deleted. */
  readonly onPortGone: (portId: number) => void;
}

/** How they are set up. */
export interface UnderlayTransportOptions {
  readonly identity: Identity;
  /** Private key of this node's encrypted channels. */
  readonly encryptionKey: Uint8Array;
  /** MTU of the interface that has the advertised address, in bytes. */
  readonly underlayMtuBytes: number;
  /** True if no interface has the advertised address. */
  readonly isAddressMissing: boolean;
  readonly packetThreads: number;
  /** False if the kernel must not segment or coalesce UDP datagrams (GSO, GRO). */
  readonly udpSegmentation: boolean;
  /** Where the flow table lives. */
  readonly flowFile: string;
}

/** A node's packets and their ways to other nodes: its data plane, the paths, and what is sealed on them. */
export class UnderlayTransport {
  readonly dataPlane: DataPlane;
  /** Slots in which the data plane counts the other nodes. */
  readonly slots: PeerSlots;
  /** Paths to the other nodes' VTEPs. */
  readonly paths: PathMonitor;
  /** Encrypted channels to the other nodes. */
  readonly encryption: Encryption;
  readonly #underlayMtuBytes: number;
  readonly #ipv6: boolean;

  private constructor(
    deps: UnderlayTransportDeps,
    options: UnderlayTransportOptions,
    dataPlane: DataPlane,
  ) {
    const { clock, random, log, failed } = deps;
    const { identity, encryptionKey: privateKey, underlayMtuBytes } = options;
    const { clusterId, generation, advertiseAddress } = identity;
    this.dataPlane = dataPlane;
    this.#underlayMtuBytes = underlayMtuBytes;
    this.#ipv6 = isIpv6(parseIp(advertiseAddress));
    const apply = (commands: readonly DataPlaneCommand[]) => dataPlane.apply(commands);
    const applyPaths = (commands: readonly DataPlaneCommand[]): void => {
      apply(commands).catch((error: unknown) => failed(error, 'paths'));
    };
    this.slots = new PeerSlots(dataPlane.peerCounters);
    const sentDatagrams = (address: Ip): number =>
      dataPlane.peerCounters.total(this.slots.slotOf(address), 'datagrams-out');
    this.paths = new PathMonitor(
      { clock, random, schedule: systemSchedule, apply: applyPaths, sentDatagrams },
      { linkMtuBytes: underlayMtuBytes, ipv6: this.#ipv6 },
    );
    this.encryption = new Encryption(
      { clock, random, log, schedule: systemSchedule, apply },
      { privateKey, clusterId, generation },
    );
  }

  /**
   * Opens the VTEP and starts the packet threads. Packets wait in the kernel until {@link DataPlane.serve}.
   *
   * @param threads - If they have been made already: as many as there are to be.
   * @throws {Error} if the port is taken, or the flow table cannot be mapped
   */
  static async open(
    deps: UnderlayTransportDeps,
    options: UnderlayTransportOptions,
    threads?: readonly PacketThread[],
  ): Promise<UnderlayTransport> {
    const { random, keeper, onFailure, onPortGone } = deps;
    const { identity, packetThreads, flowFile, underlayMtuBytes: linkMtuBytes } = options;
    const { udpSegmentation } = options;
    const advertised = parseIp(identity.advertiseAddress);
    // A socket cannot have an address that the host lacks: the kernel chooses one then.
    const vtepAddress = options.isAddressMissing ? anyAddress(advertised) : advertised;
    let tunnels: UnderlayTransport | undefined;
    const dataPlane = await DataPlane.start(
      random,
      {
        vtepAddress,
        held: true,
        flowFile,
        linkMtuBytes,
        udpSegmentation,
        onFailure,
        onPortGone,
        sockets: underlaySockets(keeper, vtepAddress, identity.dataPathPort, packetThreads),
        onNoticeRefused: (error) =>
          deps.log.error({ error }, 'the data plane refused table entries'),
        onPath: (event) => tunnels?.paths.hear(event),
        onSecureEvent: (event) => tunnels?.encryption.receive(event),
      },
      threads,
    );
    tunnels = new UnderlayTransport(deps, options, dataPlane);
    return tunnels;
  }

  /** MTU of interfaces on networks that are not encrypted, in bytes. */
  get innerMtuBytes(): number {
    return this.mtuBytesOn({ encrypted: false });
  }

  /** MTU of interfaces on a network, in bytes: the underlay's less the tunnel's overhead. */
  mtuBytesOn({ encrypted = false }: Pick<NetworkAssignment, 'encrypted'>): number {
    return innerMtuBytes(this.#underlayMtuBytes, { ipv6: this.#ipv6, encrypted });
  }

  /** Ends the packet threads. What arrives from now on waits in the kernel, for the next agent. */
  async close(): Promise<void> {
    this.paths.close();
    this.encryption.close();
    await this.dataPlane.close();
  }
}

/** The sockets of this node's VTEP: the last agent's, in which datagrams wait, and as many new ones as it lacks. */
function underlaySockets(
  keeper: FdStore,
  vtepAddress: Ip,
  port: number,
  count: number,
): readonly number[] {
  const any = anyAddress(vtepAddress);
  const name = `udp ${formatIpPort(any, port)}`;
  const kept = keeper.takeGroup(name, count);
  const sockets = openSharedPort(any, port, count, kept);
  keeper.keepGroup(name, sockets, kept.length);
  return sockets;
}

/** The unspecified address of the family of `like`. */
function anyAddress(like: Ip): Ip {
  return isIpv6(like) ? parseIpv6('::') : 0;
}
