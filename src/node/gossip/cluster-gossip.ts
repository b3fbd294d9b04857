import type { Socket } from 'node:net';
import { setImmediate as endOfTurn } from 'node:timers/promises';
import type { Random } from '../../core/capabilities.ts';
import type { RoundTripOf } from '../../core/distance.ts';
import { Histogram, type HistogramCounts } from '../../core/histogram.ts';
import { parseIp, splitHostPort } from '../../core/net/ip.ts';
import { Scope } from '../../core/scope.ts';
import type { Json } from '../../core/store.ts';
import type { EndpointChange, GossipEvent, MemberChange } from '../../gossip/effects.ts';
import type { SyncStats } from '../../gossip/endpoints/endpoint-sync.ts';
import { Gossip } from '../../gossip/gossip.ts';
import { PROFILE_TUNINGS } from '../../gossip/gossip-config.ts';
import type { MemberView } from '../../gossip/member.ts';
import { LOCAL_TAG, MOVED_TAG, QUERIES_TAG } from '../../gossip/member-tags.ts';
import type { PeerAddress } from '../../gossip/peer-address.ts';
import type { Wire } from '../../gossip/wire.ts';
import type { Network } from '../../io/linux/network.ts';
import type { GossipSettings } from '../../protocol/gossip-protocol.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';
import { type Identity, sourceAddressOf } from '../files/identity.ts';
import { SIDE_KEY } from '../session/recovery-watch.ts';
import {
  type EndpointRecord,
  endpointText,
  PADDING,
  VTEP_KEY,
  type VtepRecord,
  writeVtepRecord,
} from './announcements.ts';
import { EndpointCache, type EndpointCacheDeps, type Verdicts } from './endpoint-cache.ts';
import { EndpointIndex, type VisibleEntry } from './endpoint-index.ts';
import { NodeGossipCipher } from './gossip-cipher.ts';
import { type GossipRoutes, GossipTransport } from './gossip-transport.ts';

/**
 * Takes a peer's untrusted entry, or undefined if the entry is gone. `isSilent` is true if it is gone
 * only because gossip has declared the peer dead.
 */
type EntryListener = (nodeId: string, announced: Json | undefined, isSilent?: boolean) => void;

export interface ClusterGossipDeps
  extends Pick<EndpointCacheDeps, 'scope' | 'disk' | 'graceTimes'> {
  readonly network: Network;
  readonly random: Random;
  readonly routes?: GossipRoutes;
  readonly roundTripOf?: RoundTripOf;
  /** Called when the gossiped endpoints, VTEPs or member states change. */
  readonly onChanged: () => void;
  /** Waits until the forwarding tables reflect all that gossip has delivered. */
  readonly applied: () => Promise<void>;
  /** Called when a peer's address may have changed. */
  readonly onMoved: () => void;
  readonly onMember?: (change: MemberChange, member: MemberView) => void;
  /** Called when a peer's agent has started again. */
  readonly onRestarted?: (nodeId: string) => void;
  /** Called when gossip declares a peer dead. */
  readonly onFailed: (nodeId: string) => void;
  /** Takes a peer's claim to belong to a recovered cluster. See {@link SIDE_KEY}. */
  readonly onSide: EntryListener;
  /** Takes over a TLS connection to the gossip port, which carries queries of another node. */
  readonly onQuery?: (socket: Socket) => void;
}

export interface ClusterGossipOptions {
  readonly identity: Identity;
  readonly settings: GossipSettings;
  /** Host name and agent version of this host, which operators see on other nodes. */
  readonly description: Pick<NodeDescription, 'hostname' | 'agentVersion'>;
  /** Path of the tmpfs file that caches the gossiped endpoints across an agent restart. */
  readonly memoryFile: string;
  /** Memfd that replaces `memoryFile` while its file system is full. */
  readonly spareFd?: number | undefined;
}

export interface AnnouncedEndpoint {
  /** Id of the node that announces the endpoint. */
  readonly node: string;
  readonly key: string;
  readonly record: EndpointRecord;
  /** Canonical JSON, equal for equal endpoints regardless of node or time. */
  readonly text: string;
  /** True if cached, because the node is dead or unreported since the agent restarted. */
  readonly isRemembered: boolean;
}

/** Buckets in seconds. The largest cover changes queued behind the tables' initial load. */
const BOUNDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];

/** Gossip of one node: the peers, their announcements and its own. */
export class ClusterGossip {
  /** Index of the endpoints and VTEPs that all nodes announce, including silent nodes. */
  readonly view: EndpointIndex;
  readonly applyTimes: ApplyTimes;
  /** Receives the payloads of a peer's {@link sendDirect}. */
  onDirect: (payload: Uint8Array, from: PeerAddress) => void = () => {};
  /** Listeners by key. BOUNDED by the features. */
  readonly #watched = new Map<string, EntryListener>();
  readonly #deps: ClusterGossipDeps;
  readonly #identity: Identity;
  readonly #memoryFile: string;
  readonly #gossip: Gossip;
  readonly #transport: GossipTransport;
  readonly #cache: EndpointCache;
  readonly #vtep: VtepRecord;
  #fastPathPort: number | undefined;
  /** Seed addresses to contact when gossip starts. Undefined once gossip has started. */
  #pendingSeeds: string[] | undefined = [];
  /** Last list of seed addresses passed to the gossip transport, joined by commas. */
  #seeds = '';
  #isBroadcastScheduled = false;
  /** Requests for confirmation by list of nodes, sent at the end of this event loop turn. */
  readonly #confirmations = new Map<string, Promise<readonly string[]>>();
  /** No child of the node's scope, because gossip goes on while the tasks and features stop. */
  readonly #scope: Scope;

  constructor(deps: ClusterGossipDeps, options: ClusterGossipOptions) {
    const { random, roundTripOf, onQuery } = deps;
    const { clock, log } = deps.scope;
    const { identity, settings, description, memoryFile } = options;
    const { hostname, agentVersion } = description;
    const { label, compression, profile } = settings;
    const { localAddress } = identity;
    const { movedAtMs } = identity.addressChoice ?? {};
    this.#deps = deps;
    this.#scope = new Scope(deps.scope);
    this.watch(SIDE_KEY, deps.onSide);
    this.#identity = identity;
    this.#memoryFile = memoryFile;
    this.#gossip = new Gossip(
      { random, roundTripOf, cipher: new NodeGossipCipher(), epochMs: () => clock.epochMs() },
      {
        name: identity.nodeId,
        address: identity.advertiseAddress,
        port: identity.gossipPort,
        generation: identity.generation,
        tuning: PROFILE_TUNINGS[profile],
        compression,
        ...(label === undefined ? {} : { label }),
        tags: new Map([
          ['hostname', hostname],
          ['version', agentVersion],
          ...(onQuery === undefined ? [] : [[QUERIES_TAG, '1'] as const]),
          ...(localAddress === undefined ? [] : [[LOCAL_TAG, localAddress] as const]),
          ...(movedAtMs === undefined ? [] : [[MOVED_TAG, `${movedAtMs}`] as const]),
        ]),
      },
      clock.nowMs(),
    );
    this.#transport = new GossipTransport(
      { clock, log, network: deps.network, routes: deps.routes, gossip: this.#gossip },
      {
        bindAddress: sourceAddressOf(identity),
        onEvent: (event) => this.#handleEvent(event),
        ...(onQuery && { onTls: onQuery }),
      },
    );
    const { nodeId, advertiseAddress, dataPathPort } = identity;
    this.view = new EndpointIndex(nodeId);
    this.applyTimes = new ApplyTimes(() => clock.nowMs());
    const file = { path: memoryFile, spareFd: options.spareFd };
    this.#cache = new EndpointCache({ ...deps, scope: this.#scope, view: this.view }, file);
    this.#scope.own(this.#transport);
    // Do not call `onChanged` here: the caller of this constructor is not ready for callbacks yet.
    this.#vtep = {
      address: parseIp(advertiseAddress),
      port: dataPathPort,
      hostname,
      awaitsParts: true,
      changesUdpPorts: true,
    };
    this.#set(VTEP_KEY, writeVtepRecord(this.#vtep));
  }

  /** Loads the cached endpoints. Gossip sends nothing until {@link start}. */
  async loadSaved(): Promise<void> {
    await this.#cache.load();
    // The padding precedes all endpoints, so no packet can carry the start of the record.
    if ([...this.view.vteps()].some(({ awaitsParts }) => !awaitsParts)) {
      this.#set(PADDING.key, PADDING.value);
    }
  }

  /** See {@link EndpointCache.judge}. */
  judge(verdicts: Verdicts | undefined): void {
    if (!this.#scope.isClosed) this.#cache.judge(verdicts);
  }

  /** Sets the removed nodes. Their entries go with their VTEPs, without which no packet passes. */
  ban(nodeIds: readonly string[]): void {
    if (this.#scope.isClosed) return;
    this.#transport.ban(nodeIds);
    const cached = nodeIds.filter((nodeId) => this.#cache.isCached(nodeId));
    for (const nodeId of cached) this.#cache.setMember(nodeId, 'left');
    if (cached.length > 0 && this.isStarted) this.#deps.onChanged();
  }

  /** The first key encrypts. `seal` sends no plaintext, and `strict` accepts none. */
  setKeys(
    keys: readonly Uint8Array[],
    options: { readonly seal: boolean; readonly strict: boolean },
  ): void {
    this.#gossip.setKeys(keys, options);
  }

  /**
   * Starts gossip. Does nothing if gossip has already started. Announce all restored endpoints
   * first, because peers end the connections of every endpoint that the first record lacks.
   *
   * @throws {Error} if the gossip port is in use
   */
  async start(): Promise<void> {
    if (this.isStarted || this.#scope.isClosed) return;
    await this.#transport.start();
    const seeds = this.#pendingSeeds ?? [];
    this.#pendingSeeds = undefined;
    this.join(seeds);
  }

  get isStarted(): boolean {
    return this.#pendingSeeds === undefined;
  }

  /** Joins through `host:port` seeds, which may include this node, once gossip has started. */
  join(seeds: readonly string[]): void {
    if (this.#pendingSeeds !== undefined) {
      this.#pendingSeeds = [...seeds]; // Only the latest list of gossip seeds matters.
      return;
    }
    if (seeds.join() === this.#seeds) return;
    this.#seeds = seeds.join();
    this.#transport.join(this.#addressesOf(seeds));
  }

  /** Tries further addresses, including those that did not respond before. */
  seek(seeds: readonly string[]): void {
    if (this.#scope.isClosed) return;
    if (this.isStarted) this.#transport.seek(this.#addressesOf(seeds));
    else this.join(seeds);
  }

  /** Contacts a seed that gossip misses, because the route to its `address` has changed. */
  rerouted(nodeId: string, address: string): void {
    if (this.#scope.isClosed) return;
    if (this.#seeds === '' || this.addressOf(nodeId) !== undefined) return;
    const seed = this.#addressesOf(this.#seeds.split(',')).find((one) => one.address === address);
    // An exchange with the advertised address may still wait, and would rule out a second one.
    if (seed)
      this.#transport.seek([{ ...seed, address: this.#deps.routes?.reach(address) ?? address }]);
  }

  #addressesOf(seeds: readonly string[]): readonly PeerAddress[] {
    return seeds.map((seed) => {
      const { host, port } = splitHostPort(seed, this.#identity.gossipPort);
      return { address: host, port };
    });
  }

  /** Sets one of this node's entries in the endpoint table. Undefined deletes it. */
  announce(key: string, value: Json | undefined): void {
    if (this.#scope.isClosed) return;
    this.#set(key, value);
    this.#scheduleBroadcast();
    this.#deps.onChanged();
  }

  /** Follows the entry `key` of each live peer. Unlike a topic's entries, it ends with its node. */
  watch(key: string, listener: EntryListener): void {
    this.#watched.set(key, listener);
  }

  /** Announces this node's fast path port with its VTEP, or withdraws the port. */
  announceFastPathPort(fastPathPort: number | undefined): void {
    if (fastPathPort === this.#fastPathPort) return;
    this.#fastPathPort = fastPathPort;
    const announced =
      fastPathPort === undefined ? {} : { fastPathPort, answersOffloadProbes: true as const };
    this.announce(VTEP_KEY, writeVtepRecord({ ...this.#vtep, ...announced }));
  }

  /**
   * Waits until all live peers have applied the announcements of this node and of `nodes`, for a
   * few seconds at most. Calls in the same event loop turn share one request, because tasks often
   * stop together.
   *
   * @returns the gossip names of the peers that did not confirm
   */
  async settled(nodes: readonly string[]): Promise<readonly string[]> {
    const key = nodes.join();
    const confirmation = this.#confirmations.get(key) ?? this.#requestConfirmation(key, nodes);
    this.#confirmations.set(key, confirmation);
    return await confirmation;
  }

  async #requestConfirmation(key: string, nodes: readonly string[]): Promise<readonly string[]> {
    await endOfTurn();
    this.#confirmations.delete(key);
    if (!this.isStarted || this.#scope.isClosed) return [];
    return await this.#transport.requestConfirmation(nodes);
  }

  /** Yields all valid announced endpoints, including this node's, in no particular order. */
  *entries(): Generator<AnnouncedEndpoint> {
    for (const { by, key, record } of this.view.announced()) {
      const { node } = by;
      const isRemembered = this.#cache.isCached(node);
      yield { node, key, record, text: endpointText(record), isRemembered };
    }
  }

  /** Returns the endpoint table entries of all live nodes, including this node. */
  visible(): readonly VisibleEntry[] {
    return [...this.#gossip.table.visible()];
  }

  /** Returns all known gossip members, with this node first. */
  members(): readonly MemberView[] {
    return this.#gossip.members();
  }

  /** Codec of gossip packets, with the cluster's label and keys. */
  get wire(): Pick<Wire, 'sealPacket' | 'openPacket'> {
    return this.#gossip.wire;
  }

  /** See {@link GossipTransport.watchPackets}. */
  watchPackets(listener: (bytes: Uint8Array) => void): () => void {
    return this.#transport.watchPackets(listener);
  }

  /** Sends a small payload to a peer's agent, authenticated like all gossip. */
  sendDirect(to: PeerAddress, payload: Uint8Array): void {
    if (this.isStarted && !this.#scope.isClosed) this.#transport.sendDirect(to, payload);
  }

  /** See {@link Gossip.ping}. */
  ping(nodeId: string, sequence: number): void {
    if (this.isStarted && !this.#scope.isClosed) this.#transport.ping(nodeId, sequence);
  }

  /** Returns the gossip address of a node, even if gossip has declared the node dead. */
  gossipAddressOf(nodeId: string): PeerAddress | undefined {
    return this.#gossip.addressOf(nodeId);
  }

  /** Returns the address of a live node. */
  addressOf(nodeId: string): string | undefined {
    return this.members().find(({ name, state }) => name === nodeId && state === 'alive')?.address;
  }

  /** Local health score of Lifeguard. 0 means that this node keeps up. */
  get healthScore(): number {
    return this.#gossip.localHealth;
  }

  /** Returns the numbers of dropped gossip messages and failed gossip streams, by reason. */
  faults(): Record<string, number> {
    return this.#transport.counters();
  }

  syncStats(): SyncStats {
    return this.#gossip.syncStats();
  }

  /** Announces that this node leaves permanently, stops gossip and deletes the endpoint cache. */
  async leave(): Promise<void> {
    if (this.isStarted && !this.#scope.isClosed) await this.#transport.leave();
    await this.withdraw();
  }

  /** Like {@link leave}, but silent, for a host whose node runs elsewhere. */
  async withdraw(): Promise<void> {
    await this.close();
    await this.#deps.disk.remove(this.#memoryFile);
  }

  /** Stops silently. Peers keep this node's endpoints until the leader declares it down. */
  async close(): Promise<void> {
    await this.#scope.close();
  }

  #scheduleBroadcast(): void {
    if (this.#isBroadcastScheduled || !this.isStarted) return;
    this.#isBroadcastScheduled = true;
    setImmediate(() => {
      this.#isBroadcastScheduled = false;
      if (!this.#scope.isClosed) this.#transport.announce();
    });
  }

  #handleEvent(event: GossipEvent): void {
    const { onChanged, onFailed, onMoved, onSide } = this.#deps;
    const { log } = this.#scope;
    switch (event.kind) {
      case 'member': {
        const { name, address, state } = event.member;
        log.info({ node: name, address, change: event.change }, 'member changed');
        this.#deps.onMember?.(event.change, event.member);
        if (event.change === 'failed') onFailed(name);
        if (state === 'dead' || state === 'left') onSide(name, undefined);
        this.#cache.setMember(name, state);
        if (event.change === 'updated' || event.change === 'returned') onMoved();
        break;
      }
      case 'endpoints':
        if (event.node !== this.#identity.nodeId) this.applyTimes.received();
        this.#cache.change(event);
        if (event.node !== this.#identity.nodeId) this.#handleOtherEntries(event);
        break;
      case 'restarted':
        this.#deps.onRestarted?.(event.node);
        return;
      case 'conflict': {
        const { member, claimed } = event;
        log.error({ node: member.name, claimed }, 'two nodes have the same name');
        return;
      }
      case 'direct':
        this.onDirect(event.payload, event.from);
        return;
      case 'confirm':
        void this.#confirm(event);
        return;
      default:
        return;
    }
    onChanged();
  }

  #handleOtherEntries({ node, added, changed, removed, isSilent }: EndpointChange): void {
    for (const [watched, listener] of this.#watched) {
      const entry = [...added, ...changed].find(({ key }) => key === watched);
      if (entry !== undefined || removed.includes(watched)) listener(node, entry?.value, isSilent);
    }
  }

  async #confirm(request: { readonly to: PeerAddress; readonly id: number }): Promise<void> {
    try {
      await this.#deps.applied();
      if (!this.#scope.isClosed) this.#transport.confirm(request);
    } catch (error) {
      this.#scope.log.warn({ error: String(error) }, 'cannot confirm a change');
    }
  }

  #set(key: string, value: Json | undefined): void {
    if (value === undefined) this.#gossip.table.deleteLocal(key);
    else this.#gossip.table.setLocal(key, value);
    const node = this.#identity.nodeId;
    const added = value === undefined ? [] : [{ key, value }];
    const removed = value === undefined ? [key] : [];
    this.view.change({ node, added, changed: [], removed });
  }
}

/** Histogram of the time from a gossiped change until the data plane has applied it. */
export class ApplyTimes {
  readonly #nowMs: () => number;
  readonly #seconds = new Histogram(BOUNDS);
  /** Arrival times of unapplied changes. BOUNDED, because applying them empties the list. */
  #receivedMs: number[] = [];

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  get seconds(): HistogramCounts {
    return this.#seconds;
  }

  received(): void {
    this.#receivedMs.push(this.#nowMs());
  }

  /** Runs `apply`, and records the latency of each earlier change unless it fails. */
  async during(apply: () => Promise<void>): Promise<void> {
    const receivedMs = this.#receivedMs;
    this.#receivedMs = [];
    await apply();
    const nowMs = this.#nowMs();
    for (const sinceMs of receivedMs) this.#seconds.observe((nowMs - sinceMs) / 1000);
  }
}
