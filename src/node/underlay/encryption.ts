import type { Random } from '../../core/capabilities.ts';
import { invariant } from '../../core/invariant.ts';
import { formatIp, type Ip, parseIp } from '../../core/net/ip.ts';
import type { Scope } from '../../core/scope.ts';
import type { DataPlaneCommand, SecureEvent } from '../../dataplane/commands.ts';
import { labelBytes } from '../../dataplane/noise/crypto.ts';
import type { ProbedPeer } from '../../dataplane/noise/direct-paths.ts';
import type { HandshakeIdentity } from '../../dataplane/noise/handshake.ts';
import { SESSION_LANES_MAX } from '../../dataplane/noise/keypairs.ts';
import { REPLAY_WINDOW_WORDS } from '../../dataplane/noise/replay-window.ts';
import { type SecureChannelStatus, SecureChannels } from '../../dataplane/noise/secure-channels.ts';
import {
  HANDSHAKE_DROPS,
  type HandshakeDrop,
  type SecureEffect,
} from '../../dataplane/noise/secure-effects.ts';
import { NODE_NOISE_CRYPTO } from '../../dataplane/secure/noise-crypto.ts';
import { makeOfferWords } from '../../dataplane/secure/packing.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';

export interface EncryptionDeps {
  readonly scope: Scope;
  readonly random: Random;
  /** Sends commands to the data plane, in order. */
  readonly apply: (commands: readonly DataPlaneCommand[]) => Promise<void>;
  /** Returns the address of a VTEP's direct path, if it has one. */
  readonly directAddressOf?: (vtep: Ip) => Ip | undefined;
}

export interface EncryptionOptions {
  /** Private X25519 key of this node, 32 bytes long. */
  readonly privateKey: Uint8Array;
  /** Id of the cluster. Handshakes between nodes of different clusters fail. */
  readonly clusterId: string;
  /** Wall-clock floor in ms that keeps handshake timestamps rising across restarts. */
  readonly generation: number;
}

export interface EncryptedPeer {
  readonly nodeId: string;
  readonly publicKey: Uint8Array;
  readonly vtep: Ip;
  readonly port: number;
  /** True if either node is behind NAT. The channel then does not follow the source of messages. */
  readonly isPinned?: boolean;
}

/** Returns the assigned peers. The manager is the only source of their public keys. */
export function encryptedPeers({ nodeId, nodes }: AssignmentSet): ProbedPeer[] {
  // Assignments that an earlier version saved have no `nodes` field.
  const others = (nodes ?? []).filter(({ id }) => id !== nodeId);
  return others.map(({ id, publicKey, address, localAddress = address, dataPathPort }) => ({
    nodeId: id,
    publicKey: new Uint8Array(Buffer.from(publicKey, 'base64')),
    vtep: parseIp(address),
    localAddress: parseIp(localAddress),
    port: dataPathPort,
  }));
}

/** Connects the handshakes of encrypted networks to the clock and the data plane. */
export class Encryption {
  readonly identity: HandshakeIdentity;
  readonly #deps: EncryptionDeps;
  readonly #channels: SecureChannels;
  /** VTEPs by node id. BOUNDED by the cluster's nodes. */
  #vteps: ReadonlyMap<string, Ip> = new Map();
  /** Peers by VTEP. A dead node shares its address with the host that has replaced it. */
  #peersAt: ReadonlyMap<Ip, readonly EncryptedPeer[]> = new Map();
  readonly #drops = new Map<HandshakeDrop, number>(HANDSHAKE_DROPS.map((reason) => [reason, 0]));
  #cancelTick: () => void = () => {};

  constructor(deps: EncryptionDeps, options: EncryptionOptions) {
    const { scope, random } = deps;
    this.#deps = deps;
    this.identity = {
      crypto: NODE_NOISE_CRYPTO,
      staticKeys: NODE_NOISE_CRYPTO.keyPair(options.privateKey),
      prologue: labelBytes(`weft v1 ${options.clusterId}`),
    };
    this.#channels = new SecureChannels({
      identity: this.identity,
      clock: scope.clock,
      random,
      timestampFloorMs: options.generation,
    });
  }

  /** Replaces the peers, and closes the sessions of all other nodes at once. */
  setPeers(peers: readonly EncryptedPeer[]): void {
    const effects = this.#channels.setPeers(
      peers.map(({ nodeId, publicKey, vtep, port, isPinned = false }) => ({
        id: nodeId,
        publicKey,
        endpoint: { address: vtep, port },
        isPinned,
      })),
    );
    this.#perform(effects); // Closing encrypted sessions needs the old VTEP addresses.
    this.#vteps = new Map(peers.map(({ nodeId, vtep }) => [nodeId, vtep]));
    this.#peersAt = Map.groupBy(peers, ({ vtep }) => vtep);
  }

  /** Repeats a pending handshake with a peer whose address has changed. */
  rerouted(nodeId: string): void {
    this.#perform(this.#channels.rerouted(nodeId));
  }

  /**
   * Sends a keepalive, if there is a session with a peer that has restarted. The peer answers an
   * unknown session with a handshake, so an idle path does not lose its next packet.
   */
  restarted(nodeId: string): void {
    if (this.#vteps.has(nodeId)) this.#perform([{ kind: 'keepalive', peerId: nodeId }]);
  }

  receive(event: SecureEvent): void {
    const channels = this.#channels;
    switch (event.kind) {
      case 'handshake': {
        const { address, port, bytes } = event;
        this.#perform(channels.receive({ address, port }, bytes));
        return;
      }
      case 'needSession': {
        const peers = this.#peersAt.get(event.vtep) ?? [];
        this.#perform(peers.flatMap(({ nodeId }) => channels.wantSession(nodeId)));
        return;
      }
      case 'sessionConfirmed': {
        const { localIndex } = event;
        this.#apply([{ kind: 'confirmSession', localIndex }]); // Update all packet threads.
        this.#perform(channels.confirmed(localIndex));
        return;
      }
      case 'peerMoved':
        this.#perform(channels.moved(event.localIndex, event.address));
        return;
      case 'sessionActivity':
        this.#perform(channels.active(event.sessions));
        return;
    }
  }

  /** Returns the status of the encrypted channel to each peer that the leader has listed. */
  status(): SecureChannelStatus[] {
    return this.#channels.status();
  }

  drops(): Record<HandshakeDrop, number> {
    return Object.fromEntries(this.#drops) as Record<HandshakeDrop, number>;
  }

  #perform(effects: readonly SecureEffect[]): void {
    if (this.#deps.scope.isClosed) return;
    const commands = effects.flatMap((effect) => this.#commandsOf(effect));
    if (commands.length > 0) this.#apply(commands);
    this.#cancelTick();
    const { deadlineMs } = this.#channels;
    this.#cancelTick = Number.isFinite(deadlineMs)
      ? this.#deps.scope.at(deadlineMs, () => this.#perform(this.#channels.tick()))
      : () => {};
  }

  #apply(commands: readonly DataPlaneCommand[]): void {
    const { scope, apply } = this.#deps;
    if (!scope.isClosed) scope.detach('encryption', apply(commands));
  }

  #commandsOf(effect: SecureEffect): DataPlaneCommand[] {
    switch (effect.kind) {
      case 'send': {
        const { to, bytes } = effect;
        const address = this.#deps.directAddressOf?.(to.address) ?? to.address;
        return [{ kind: 'sendDatagram', to: address, port: to.port, bytes }];
      }
      case 'install': {
        const { keypair, isConfirmed, to } = effect;
        const words = SESSION_LANES_MAX * REPLAY_WINDOW_WORDS;
        const memory = new SharedArrayBuffer(words * Int32Array.BYTES_PER_ELEMENT);
        const shared = { replayWords: new Int32Array(memory), offerWords: makeOfferWords() };
        const vtep = this.#vtepOf(effect.peerId);
        const { address, port } = to;
        return [{ kind: 'installSession', vtep, address, port, keypair, ...shared, isConfirmed }];
      }
      case 'remove':
        return [{ kind: 'removeSession', localIndex: effect.localIndex }];
      case 'keepalive':
        return [{ kind: 'sendKeepalive', vtep: this.#vtepOf(effect.peerId) }];
      case 'move': {
        const vtep = this.#vtepOf(effect.peerId);
        this.#deps.scope.log.info(
          { node: effect.peerId, vtep: formatIp(vtep), address: formatIp(effect.to.address) },
          'a node sends from a new address',
        );
        return [{ kind: 'movePeer', vtep, address: effect.to.address, port: effect.to.port }];
      }
      case 'giveUp':
        this.#deps.scope.log.warn({ node: effect.peerId }, 'a node does not answer handshakes');
        return [];
      case 'drop':
        this.#drops.set(effect.reason, (this.#drops.get(effect.reason) ?? 0) + 1);
        return [];
    }
  }

  #vtepOf(nodeId: string): Ip {
    const vtep = this.#vteps.get(nodeId);
    invariant(vtep !== undefined, 'only peers have sessions');
    return vtep;
  }
}
