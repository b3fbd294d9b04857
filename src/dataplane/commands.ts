import type { Ipv4, Mac } from '../core/net/address.ts';
import type { Ip, Ipv6 } from '../core/net/ip.ts';
import type { TableFilePlace } from '../io/linux/table-file.ts';
import type { TapOffloads } from '../io/linux/tap.ts';
import type { FlowEnds } from '../io/routing/conntrack.ts';
import type { EncryptionMode } from '../protocol/options/encryption-mode.ts';
import type { MeshService } from '../routing-mesh/service-table.ts';
import type { Release } from '../routing-mesh/verdict.ts';
import type { CaptureFilter } from './capture/capture-hooks.ts';
import type { RecorderPlace } from './capture/capture-memory.ts';
import type { TunnelOffload } from './fast-path/bpf/probe-frame.ts';
import type { EntryPlace } from './fast-path/entry-maps.ts';
import type { HoldEvent } from './held-syns.ts';
import type { MembershipEvent, MulticastCommand } from './multicast/multicast-commands.ts';
import type { Keypair } from './noise/keypairs.ts';
import type { SessionActivity } from './noise/secure-peer.ts';
import type { OffloadFacts, OffloadReport } from './offload-report.ts';
import type { RuleChange } from './rules/rule-table.ts';
import type { TableName } from './table-files.ts';

/** Command to every packet thread: a plain value, because it is sent by structured clone. */
export type DataPlaneCommand =
  /** Creates or updates an overlay network in the forwarding tables, keeping its endpoints. */
  | {
      readonly kind: 'setNetwork';
      readonly vni: number;
      readonly subnet: { readonly address: Ipv4; readonly prefix: number };
      readonly gateway: Ipv4;
      /** IPv6 subnet. Set only on a dual-stack network. */
      readonly subnet6?: { readonly address: Ipv6; readonly prefix: number };
      readonly gateway6?: Ipv6;
      /** True if all underlay traffic of this network must be encrypted. */
      readonly encrypted?: boolean;
      /** True for the ingress network, where hosts have addresses that are not in the FDB. */
      readonly ingress?: boolean;
      /** See `NetworkAddresses` for these three. */
      readonly isIsolated?: boolean;
      readonly vipClientId?: string;
      readonly hasOutsideClients?: boolean;
      /** True if the host can reach the network's endpoints and VIPs by address. */
      readonly hostReach?: boolean;
      /** False if the network's flows must stay on the userspace path. */
      readonly fastPath?: false;
    }
  /** Removes a network and its endpoints. The network's switch ports must be removed first. */
  | { readonly kind: 'removeNetwork'; readonly vni: number }
  /** Adds a TAP as the switch port of a local endpoint. */
  | {
      readonly kind: 'addPort';
      readonly id: number;
      /** File descriptors of the TAP, one per queue. */
      readonly fds: readonly number[];
      /** Types of GSO superframes that the TAP accepts. Default: all. */
      readonly offloads?: TapOffloads;
      /** Index of the interface whose BPF program sees the port's frames. Absent without one. */
      readonly ifindex?: number;
      readonly vni: number;
      readonly address: Ipv4;
      readonly address6?: Ipv6;
      readonly mac: Mac;
      /** Service as which traffic rules see the endpoint. Absent or empty without a service. */
      readonly serviceId?: string;
    }
  /** Changes the service of a local endpoint. Ignored if the switch port is unknown. */
  | { readonly kind: 'setPortService'; readonly id: number; readonly serviceId: string }
  /** Adds the TAP of the host interface as a switch port. */
  | {
      readonly kind: 'addHostPort';
      readonly id: number;
      /** File descriptors of the TAP, one per queue. */
      readonly fds: readonly number[];
      readonly offloads?: TapOffloads;
      /** Index of the interface whose BPF program sees the port's frames. Absent without one. */
      readonly ifindex?: number;
      readonly address: Ipv4;
      readonly address6?: Ipv6;
      readonly mac: Mac;
    }
  /** Removes a switch port. Its file descriptors may be closed once the command is acknowledged. */
  | { readonly kind: 'removePort'; readonly id: number }
  /**
   * Adds the FDB entry of a remote endpoint. Never replaces a local endpoint. Frames are forwarded
   * to the endpoint only while `setVtep` has registered its VTEP.
   */
  | {
      readonly kind: 'setEndpoint';
      readonly vni: number;
      readonly address: Ipv4;
      readonly address6?: Ipv6;
      readonly mac: Mac;
      readonly vtep: Ip;
      readonly serviceId?: string;
    }
  /** Removes a remote endpoint, if it is still behind `vtep`. */
  | {
      readonly kind: 'removeEndpoint';
      readonly vni: number;
      readonly address: Ipv4;
      readonly vtep: Ip;
    }
  /** Registers a peer's VTEP, which allows sending datagrams to it and receiving from it. */
  | {
      readonly kind: 'setVtep';
      readonly address: Ip;
      readonly port: number;
      /** Index in `PeerCounters`. Default: the counters shared by all peers without one. */
      readonly slot?: number;
      /** Set if the peer resends a returned datagram with another source port. */
      readonly changesUdpPorts?: true;
    }
  | { readonly kind: 'removeVtep'; readonly address: Ip }
  /** Sets or removes the local address of a VTEP, which need not be registered yet. */
  | {
      readonly kind: 'setDirectPath';
      readonly vtep: Ip;
      readonly path?: {
        readonly address: Ip;
        readonly port: number;
        /** False if the peer's datagrams are accepted from the address, but none go there. */
        readonly isProved: boolean;
        /** True if both ends have private addresses. */
        readonly isPrivate: boolean;
      };
    }
  /** Sets the cluster's encryption for outgoing and for incoming VXLAN. */
  | {
      readonly kind: 'setEncryption';
      readonly send: EncryptionMode;
      readonly accept: EncryptionMode;
    }
  /** Sets the PMTU to a VTEP, as an outer packet size. Ignored if the VTEP is unknown. */
  | { readonly kind: 'setPathMtu'; readonly address: Ip; readonly mtuBytes: number }
  /**
   * Lets the fast path send to a VTEP's UDP port `port`, or stops that with port 0. Ignored if the
   * VTEP is unknown. `removeVtep` resets the port.
   */
  | { readonly kind: 'setFastPathPort'; readonly address: Ip; readonly port: number }
  /**
   * Sets or removes the TAP of the frames that reach the fast path port and have no entry. The
   * previous TAP's descriptors may be closed once the command is acknowledged.
   */
  | { readonly kind: 'setMissTap'; readonly tap?: MissTap }
  /** Sends a PMTU probe to a VTEP, never fragmented. Ignored if the VTEP is unknown. */
  | {
      readonly kind: 'probe';
      readonly to: Ip;
      readonly sequence: number;
      readonly nonce: bigint;
      /** UDP payload length of the PMTU probe, in bytes. */
      readonly sizeBytes: number;
      /** Fast path port to probe, through the BPF program or through a socket. */
      readonly fastPath?: {
        readonly port: number;
        readonly via: 'program' | 'socket';
        /** Outer source port of the BPF program, from 49152 to 65535. */
        readonly sourcePort?: number | undefined;
        /** Offload that a probe through the program must use. `sizeBytes` is that of a segment. */
        readonly offload?: TunnelOffload | undefined;
      };
    }
  /** Changes the traffic rules, also for open flows. */
  | { readonly kind: 'changeRules'; readonly change: RuleChange }
  | { readonly kind: 'setService'; readonly service: MeshService }
  | { readonly kind: 'removeService'; readonly scope: number; readonly vip: Ip }
  /** Starts a capture. Each packet thread copies matching frames into its own ring. */
  | {
      readonly kind: 'setCapture';
      readonly id: number;
      readonly filter: CaptureFilter;
      readonly rings: readonly SharedArrayBuffer[];
    }
  | { readonly kind: 'clearCapture'; readonly id: number }
  /** Forwards a small frame as if a switch port had sent it. Ignored if the port is unknown. */
  | {
      readonly kind: 'inject';
      readonly portId: number;
      readonly frame: Uint8Array;
      /** Set if the frame is a held SYN. */
      readonly release?: Release;
    }
  /** Writes a small frame to a switch port's interface. Ignored if the port is unknown. */
  | { readonly kind: 'deliver'; readonly portId: number; readonly frame: Uint8Array }
  /**
   * Ends TCP flows from the host interface without a reset, except those to local backends. `flows`
   * has the addresses and ports of the clients' packets, as the host interface passes them on.
   */
  | { readonly kind: 'endHostFlows'; readonly flows: readonly FlowEnds[] }
  /** Sets whether another node takes clients of the host interface over while this agent pauses. */
  | { readonly kind: 'setStandby'; readonly exists: boolean }
  | MulticastCommand
  | SecureCommand;

/** TAP that passes the misses of the fast path's VXLAN device to the packet threads. */
export interface MissTap {
  /** File descriptors of the TAP, one per queue. */
  readonly fds: readonly number[];
  readonly ifindex: number;
}

/** Command from the Noise handshake (src/dataplane/noise), such as installing session keys. */
export type SecureCommand =
  /**
   * Installs the keys of an encryption session. A confirmed session is used for sending at once. An
   * unconfirmed session is used after its first authenticated message arrives.
   */
  | {
      readonly kind: 'installSession';
      readonly vtep: Ip;
      /** Underlay address to which the session's encrypted messages are sent. */
      readonly address: Ip;
      readonly port: number;
      readonly keypair: Keypair;
      /** Zeroed shared memory for the session's SESSION_LANES_MAX replay windows. */
      readonly replayWords: Int32Array;
      /** Result of `makeOfferWords`, which all packet threads share. */
      readonly offerWords: Int32Array;
      readonly isConfirmed: boolean;
    }
  /** Starts sending with a session, after another packet thread authenticated a message of it. */
  | { readonly kind: 'confirmSession'; readonly localIndex: number }
  | { readonly kind: 'removeSession'; readonly localIndex: number }
  /** Sends an empty encrypted message. Ignored if the VTEP has no session. */
  | { readonly kind: 'sendKeepalive'; readonly vtep: Ip }
  /** Changes the destination address of a VTEP's encrypted messages. */
  | {
      readonly kind: 'movePeer';
      readonly vtep: Ip;
      readonly address: Ip;
      readonly port: number;
    }
  /** Sends a raw datagram from the VXLAN UDP port. */
  | {
      readonly kind: 'sendDatagram';
      readonly to: Ip;
      readonly port: number;
      readonly bytes: Uint8Array;
      /** True to send from this node's local address and any port. Otherwise routing picks one. */
      readonly isBound?: boolean;
    };

/** Request to a packet thread. Its commands are applied together, between packets. */
export type DataPlaneRequest =
  | {
      readonly sequence: number;
      readonly kind: 'apply';
      readonly commands: readonly DataPlaneCommand[];
    }
  | { readonly sequence: number; readonly kind: 'status' }
  /** Makes a paused packet thread begin to read its underlay socket and switch ports. */
  | { readonly sequence: number; readonly kind: 'serve' }
  | { readonly sequence: number; readonly kind: 'stop' };

/** Commands that get no response. A rejected one does not affect the others. */
export interface DataPlaneNotice {
  readonly kind: 'notice';
  readonly commands: readonly DataPlaneCommand[];
}

/** Current table sizes and offload status of the data plane. */
export interface DataPlaneStatus {
  readonly ports: number;
  readonly networks: number;
  readonly endpoints: number;
  readonly vteps: number;
  readonly services: number;
  readonly flows: { readonly tcp: number; readonly udp: number; readonly icmp: number };
  /** Name of the AEAD implementation that encrypts and decrypts data messages. */
  readonly aead: string;
  readonly offloads: readonly OffloadReport[];
}

/** Current table sizes and offload status of one packet thread. */
export interface ThreadStatus extends Omit<DataPlaneStatus, 'offloads'> {
  readonly offloads: OffloadFacts;
}

/** Message from a packet thread to the control thread. */
export type DataPlaneEvent =
  | { readonly kind: 'done'; readonly sequence: number; readonly status?: ThreadStatus }
  | { readonly kind: 'refused'; readonly sequence: number; readonly message: string }
  /** The thread rejected a command of a {@link DataPlaneNotice}. */
  | { readonly kind: 'noticeRefused'; readonly message: string }
  /** The TAP of a switch port is gone, for example because its network namespace was deleted. */
  | { readonly kind: 'portGone'; readonly id: number }
  /** The fast path needs another chunk of entries, or has emptied one. */
  | { readonly kind: 'resizeEntries' }
  | MembershipEvent
  | { readonly kind: 'hold'; readonly event: HoldEvent }
  | PathEvent
  | SecureEvent;

/** Event from a packet thread for path MTU discovery. */
export type PathEvent =
  /** A peer replied to a PMTU probe. */
  | {
      readonly kind: 'probeReply';
      readonly from: Ip;
      readonly nonce: bigint;
      /** UDP payload length of the PMTU probe that the peer received, in bytes. */
      readonly sizeBytes: number;
      /** Round-trip time of the probe, in microseconds. */
      readonly rttUs: number;
    }
  /** A peer's probe of `weft doctor` arrived. */
  | { readonly kind: 'probeArrived'; readonly from: Ip; readonly nonce: bigint }
  /** The kernel refused to send a packet to a VTEP as too large. */
  | {
      readonly kind: 'pathTooBig';
      readonly to: Ip;
      /** The kernel's PMTU for the VTEP in bytes, if the kernel reports one. */
      readonly limitBytes?: number;
    };

/** Event from a packet thread about encryption sessions. */
export type SecureEvent =
  /** Event: a Noise handshake message or a probe of a direct path arrived at the VXLAN UDP port. */
  | {
      readonly kind: 'handshake';
      readonly address: Ip;
      readonly port: number;
      readonly bytes: Uint8Array;
    }
  /** Event: traffic to or from a VTEP needs an encryption session, but no such session exists. */
  | { readonly kind: 'needSession'; readonly vtep: Ip }
  /** A session received its first authenticated message. */
  | { readonly kind: 'sessionConfirmed'; readonly localIndex: number }
  /** Event: authenticated messages of an encryption session arrive from a new source address. */
  | { readonly kind: 'peerMoved'; readonly localIndex: number; readonly address: Ip }
  /** Message counts of the last second, per encryption session. Idle sessions are omitted. */
  | { readonly kind: 'sessionActivity'; readonly sessions: readonly SessionActivity[] };

export interface ThreadPlace {
  /** Zero-based index of the thread. */
  readonly index: number;
  readonly count: number;
}

export interface DataPlaneWorkerData {
  readonly place: ThreadPlace;
  readonly vtepAddress: Ip;
  /** Bound UDP sockets that receive this thread's share of the VXLAN traffic. */
  readonly sockets: readonly number[];
  /** True if the thread reads no packets until it receives the `serve` request. */
  readonly held: boolean;
  /** MTU of the route to the other nodes, in bytes. */
  readonly linkMtuBytes: number;
  /** False to disable UDP segmentation offload (GSO). */
  readonly udpSegmentation: boolean;
  /** Shared memory for the counters of all packet threads. */
  readonly counters: SharedArrayBuffer;
  readonly peerCounters: SharedArrayBuffer;
  readonly hashKey: Uint8Array;
  /** Number of slots of the connection table. */
  readonly capacity: number;
  /** Mapped tables that all threads share, and that survive an agent restart. */
  readonly tables: Readonly<Record<TableName, TableFilePlace>>;
  /** See `TableClock.offsetMs`. */
  readonly tableClockOffsetMs: number;
  /** Shared memory of the ring of flow events. */
  readonly flowEvents: SharedArrayBuffer;
  /** Shared memory for the table that tracks fragmented datagrams. */
  readonly fragments: SharedArrayBuffer;
  /** Shared memory for the counts of open flows per backend. */
  readonly openFlows: SharedArrayBuffer;
  /** Mapped entries of the fast path. Undefined without a fast path. */
  readonly entries?: EntryPlace | undefined;
  /** Rings of the recorder. Undefined if the recorder is off. */
  readonly recorder?: RecorderPlace | undefined;
}
