import * as z from 'zod';
import type { Random } from '../../core/capabilities.ts';
import { isPrivate } from '../../core/net/cidr.ts';
import { formatIp, type Ip, isIpAddress, parseIp } from '../../core/net/ip.ts';
import type { Scope } from '../../core/scope.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import {
  type DirectEffect,
  DirectPaths,
  type ProbedPeer,
} from '../../dataplane/noise/direct-paths.ts';
import type { HandshakeIdentity } from '../../dataplane/noise/handshake.ts';
import type { Disk } from '../../io/disk.ts';
import { SavedValue } from '../../io/versioned-file.ts';
import { ENCRYPTION_MODES, type EncryptionMode } from '../../protocol/options/encryption-mode.ts';

/** Time for which a changed mode coexists with the old one, because nodes switch one by one. */
const MODE_OVERLAP_MS = 5_000;

/** Silence at the advertised address that outlasts the interval of the keepalives. */
const UNHEARD_MS = 30_000;

const addressSchema = z.string().refine(isIpAddress);
/** Own local address, and the direct addresses by node ID. */
const savedSchema = z.object({ from: addressSchema, to: z.record(z.string(), addressSchema) });

export interface SitePathsDeps {
  readonly scope: Scope;
  readonly disk?: Disk;
  readonly random: Random;
  readonly identity: HandshakeIdentity;
  /** Sends commands to the data plane, in order. */
  readonly apply: (commands: readonly DataPlaneCommand[]) => void;
}

export interface SitePathsOptions {
  /** Addresses of this node. */
  readonly own: Pick<ProbedPeer, 'vtep' | 'localAddress'>;
  /** File that carries the direct paths over an agent restart, but not over a reboot. */
  readonly file: string;
}

/** Way to a peer, where it differs from plaintext to the advertised address. */
export interface PeerRoute {
  /** Local address of the peer, to which this node sends. */
  readonly directAddress?: Ip;
  /** Set if the cluster's mode encrypts all networks on the path. */
  readonly isEncrypted?: true;
}

/**
 * Chooses the address and the encryption for each peer. Everything else names a node by its
 * advertised address, and calls {@link reach} at the socket, so a change breaks no flow.
 */
export class SitePaths {
  /** Called when routes have changed, with the peers that have another address. */
  onChange: (rerouted: readonly ProbedPeer[]) => void = () => {};
  readonly #deps: SitePathsDeps;
  readonly #own: SitePathsOptions['own'];
  readonly #paths: DirectPaths;
  readonly #file: SavedValue<z.infer<typeof savedSchema>>;
  /** Proved paths by advertised address. BOUNDED by the nodes of the cluster. */
  readonly #direct = new Map<Ip, { readonly nodeId: string; readonly address: Ip }>();
  /** Both directions of the paths that differ from the advertised address, as text. */
  #toLocal: ReadonlyMap<string, string> = new Map();
  #toAdvertised: ReadonlyMap<string, string> = new Map();
  #peers: readonly ProbedPeer[] = [];
  /** Modes in force, from the laxest to the strictest. The newest is `#mode`. */
  #modes: readonly EncryptionMode[] = [];
  #mode: EncryptionMode | undefined;
  #saved: ReadonlyMap<string, Ip> | undefined;
  /** Time of the last check without a living distant peer. Earlier silence means nothing. */
  #aloneMs = Number.NEGATIVE_INFINITY;
  #cancelTick = (): void => {};
  #cancelOverlap = (): void => {};

  constructor(deps: SitePathsDeps, { own, file }: SitePathsOptions) {
    this.#deps = deps;
    this.#own = own;
    this.#paths = new DirectPaths({ ...deps, clock: deps.scope.clock, address: own.localAddress });
    const saved = () => ({
      from: formatIp(own.localAddress),
      to: Object.fromEntries(
        [...this.#direct.values()].map((to) => [to.nodeId, formatIp(to.address)]),
      ),
    });
    this.#file = new SavedValue(file, saved, deps.disk);
    this.#index();
  }

  /** IDs of the peers in this node's site: those that it reaches between private addresses. */
  get sameSite(): ReadonlySet<string> {
    const isNear = (peer: ProbedPeer): boolean =>
      this.#needsProof(peer) ? this.#isInSite(peer.vtep) : this.#arePrivate(peer.vtep);
    return new Set(this.#peers.filter(isNear).map(({ nodeId }) => nodeId));
  }

  /** Returns the address at which this node reaches an advertised one, which may be its own. */
  readonly reach = (address: string): string => this.#toLocal.get(address) ?? address;

  /** Inverse of {@link reach}. */
  readonly advertisedOf = (address: string): string => this.#toAdvertised.get(address) ?? address;

  routeTo(vtep: Ip): PeerRoute {
    const directAddress = this.#direct.get(vtep)?.address ?? vtep;
    // A joining node can learn its peers from gossip before it learns the mode.
    const mode = this.#modes.at(-1) ?? 'all';
    const isEncrypted = mode === 'between-sites' ? !this.#isInSite(vtep) : mode === 'all';
    return {
      ...(directAddress !== vtep && { directAddress }),
      ...(isEncrypted && { isEncrypted }),
    };
  }

  /**
   * Checks whether the probes of living distant peers fail to reach this node. Gossip cannot tell,
   * because the nodes of its site vouch for it. Older agents send no probes, so only a peer counts
   * that is known to be newer.
   */
  isUnheard(isAlive: (nodeId: string) => boolean): boolean {
    const nowMs = this.#deps.scope.clock.nowMs();
    const allProbe = hasNat(this.#own) && this.#mode !== 'per-network';
    const probing = this.#peers.filter((peer) => allProbe || hasNat(peer));
    const isAlone = !probing.some(({ nodeId, vtep }) => !this.#direct.has(vtep) && isAlive(nodeId));
    if (isAlone) this.#aloneMs = nowMs;
    return nowMs - Math.max(this.#paths.heardOutsideMs, this.#aloneMs) >= UNHEARD_MS;
  }

  /** Reads the previous agent's paths for the first {@link define}. Probes replace a lost file. */
  async loadSaved(): Promise<void> {
    const { data } = savedSchema.safeParse(await this.#file.read().catch(() => undefined));
    if (data?.from !== formatIp(this.#own.localAddress)) return;
    this.#saved = new Map(Object.entries(data.to).map(([id, to]) => [id, parseIp(to)]));
  }

  /** Takes the peers and the mode of the assignments. Must precede their networks. */
  define(peers: readonly ProbedPeer[], mode: EncryptionMode): void {
    this.#peers = peers;
    if (mode !== this.#mode) {
      this.#mode = mode;
      this.#setModes(ENCRYPTION_MODES.filter((one) => one === mode || this.#modes.includes(one)));
      this.#cancelOverlap();
      if (this.#modes.length > 1) {
        this.#cancelOverlap = this.#deps.scope.after(MODE_OVERLAP_MS, () => {
          this.#setModes([mode]);
          this.#followPeers();
          this.onChange([]);
        });
      }
    }
    this.#followPeers();
    this.#saved = undefined;
  }

  /** Takes the local address that a peer gossips. Two peers that have both moved need that. */
  suggest(nodeId: string, address: string | undefined): void {
    if (address === undefined || !isIpAddress(address)) return;
    this.#perform(this.#paths.suggest(nodeId, parseIp(address)));
  }

  /** Handles a probe that a packet thread has received. */
  receive(source: Ip, bytes: Uint8Array): void {
    this.#perform(this.#paths.receive(source, bytes));
  }

  async removeFile(): Promise<void> {
    await this.#file.remove();
  }

  /** Sends by the strictest of the modes, and accepts by the laxest. */
  #setModes(modes: readonly EncryptionMode[]): void {
    this.#modes = modes;
    const [accept = 'all', send = 'all'] = [modes[0], modes.at(-1)];
    this.#deps.apply([{ kind: 'setEncryption', send, accept }]);
  }

  #followPeers(): void {
    const probed = this.#peers.filter((peer) => this.#needsProof(peer));
    this.#perform(this.#paths.setPeers(probed, this.#saved));
  }

  /** Without NAT there is only one path, and only `between-sites` must be sure of its kind. */
  #needsProof(peer: ProbedPeer): boolean {
    if (hasNat(this.#own) || hasNat(peer)) return true;
    return this.#modes.includes('between-sites') && this.#arePrivate(peer.vtep);
  }

  #isInSite(vtep: Ip): boolean {
    const address = this.#direct.get(vtep)?.address;
    return address !== undefined && this.#arePrivate(address);
  }

  #arePrivate(other: Ip): boolean {
    return isPrivate(this.#own.localAddress) && isPrivate(other);
  }

  #perform(effects: readonly DirectEffect[]): void {
    const { scope, apply } = this.#deps;
    if (scope.isClosed) return;
    if (effects.length > 0) apply(effects.map((effect) => this.#commandOf(effect)));
    const changed = effects.flatMap((one) =>
      one.kind === 'path' && this.#record(one) ? [one.peer] : [],
    );
    if (changed.length > 0) {
      this.#index();
      this.#file.save().catch((error) => scope.failed('saved direct paths', error, 'warn'));
      this.onChange(changed.filter(hasNat));
    }
    this.#cancelTick();
    const { deadlineMs } = this.#paths;
    if (!Number.isFinite(deadlineMs)) return;
    this.#cancelTick = scope.at(deadlineMs, () => this.#perform(this.#paths.tick()));
  }

  #commandOf(effect: DirectEffect): DataPlaneCommand {
    if (effect.kind === 'send') {
      // Probes between two data path ports would open a stateful firewall that still drops VXLAN.
      return { ...effect, kind: 'sendDatagram', isBound: true };
    }
    const { peer, path } = effect;
    const known = path && { ...path, port: peer.port, isPrivate: this.#arePrivate(path.address) };
    return { kind: 'setDirectPath', vtep: peer.vtep, ...(known && { path: known }) };
  }

  /** Returns true if the peer's direct path has begun, moved or ended. */
  #record({ peer: { nodeId, vtep }, path }: Extract<DirectEffect, { kind: 'path' }>): boolean {
    const { log } = this.#deps.scope;
    if (path?.isProved) {
      this.#direct.set(vtep, { nodeId, address: path.address });
      log.info({ node: nodeId, address: formatIp(path.address) }, 'a node has a direct path');
      return true;
    }
    if (!this.#direct.delete(vtep)) return false;
    log.info({ node: nodeId }, 'a node has lost its direct path');
    return true;
  }

  #index(): void {
    const pairs = [...this.#direct, [this.#own.vtep, { address: this.#own.localAddress }] as const]
      .filter(([vtep, { address }]) => vtep !== address)
      .map(([vtep, { address }]) => [formatIp(vtep), formatIp(address)] as const);
    this.#toLocal = new Map(pairs);
    this.#toAdvertised = new Map(pairs.map(([vtep, address]) => [address, vtep]));
  }
}

export function hasNat({ vtep, localAddress }: SitePathsOptions['own']): boolean {
  return vtep !== localAddress;
}
