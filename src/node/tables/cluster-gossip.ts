import { setImmediate as endOfTurn } from 'node:timers/promises';
import type { Clock, Log, Random } from '../../core/capabilities.ts';
import { Histogram, type HistogramCounts } from '../../core/histogram.ts';
import { parseIp } from '../../core/ip.ts';
import type { Json } from '../../core/store.ts';
import type { EndpointChange, GossipEvent } from '../../gossip/effects.ts';
import type { SyncStats } from '../../gossip/endpoint-sync.ts';
import { Gossip } from '../../gossip/gossip.ts';
import { PROFILE_TUNINGS } from '../../gossip/gossip-config.ts';
import type { MemberView } from '../../gossip/member.ts';
import { MOVED_TAG } from '../../gossip/member-tags.ts';
import type { PeerAddress } from '../../gossip/peer-address.ts';
import { NodeGossipCipher } from '../../io/gossip-cipher.ts';
import { GossipTransport } from '../../io/gossip-transport.ts';
import { removeFile } from '../../io/json-file.ts';
import { splitHostPort } from '../../io/manager-client.ts';
import type { GossipSettings } from '../../manager/protocol/gossip-protocol.ts';
import type { NodeDescription } from '../../manager/protocol/session-protocol.ts';
import type { Identity } from '../files/identity.ts';
import { SIDE_KEY } from '../session/recovery-watch.ts';
import { type EndpointRecord, endpointText, VTEP_KEY, writeVtepRecord } from './announcements.ts';
import { EndpointCache } from './endpoint-cache.ts';
import { EndpointIndex, type VisibleEntry } from './endpoint-index.ts';

/** What {@link ClusterGossip} works with. */
export interface ClusterGossipDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** Something that {@link ClusterGossip.view} shows has changed. */
  readonly onChanged: () => void;
  /** Resolves when this node balances by all that {@link ClusterGossip.view} shows now. */
  readonly applied: () => Promise<void>;
  /** Another node has another address. */
  readonly onMoved: () => void;
  /** Gossip has declared another node dead. */
  readonly onFailed: (nodeId: string) => void;
  /** Another node announces a recovered cluster: see {@link SIDE_KEY}. Undefined: it does so no more. */
  readonly onSide: (nodeId: string, announced: Json | undefined) => void;
}

/** Who this node is among the others, and how it speaks to them. */
export interface ClusterGossipOptions {
  readonly identity: Identity;
  readonly settings: GossipSettings;
  /** This machine's, for the people of the other nodes. */
  readonly description: Pick<NodeDescription, 'hostname' | 'agentVersion'>;
  /** Where the last view is kept for the next agent: on a tmpfs. */
  readonly memoryFile: string;
}

/** An endpoint as a node announces it. */
export interface AnnouncedEndpoint {
  /** Id of the node that has it. */
  readonly node: string;
  readonly key: string;
  readonly record: EndpointRecord;
  /** Equal for equal endpoints, on every node and whenever they were announced. */
  readonly text: string;
  /** Whether gossip has not told of its node yet, and the last agent is believed. */
  readonly isRemembered: boolean;
}

/** The other nodes, what they announce, and what this node announces to them. */
export class ClusterGossip {
  /** What all live nodes announce. */
  readonly view: EndpointIndex;
  /** From when gossip tells of a change of another node until the data plane has it. */
  readonly applyTimes: ApplyTimes;
  readonly #deps: ClusterGossipDeps;
  readonly #identity: Identity;
  readonly #memoryFile: string;
  readonly #gossip: Gossip;
  readonly #transport: GossipTransport;
  readonly #remembered: EndpointCache;
  /** Seeds to join by once it starts; undefined from then on. */
  #early: string[] | undefined = [];
  /** The last list of seeds that gossip got. */
  #seeds = '';
  /** Whether what was announced goes out at the end of this turn of the event loop. */
  #isTelling = false;
  /** Confirmations that start at the end of this turn of the event loop, keyed by the nodes in question. */
  readonly #confirmations = new Map<string, Promise<readonly string[]>>();
  #closed = false;

  constructor(deps: ClusterGossipDeps, options: ClusterGossipOptions) {
    const { clock, random, log } = deps;
    const { identity, settings, description, memoryFile } = options;
    const { hostname, agentVersion } = description;
    const { label, compression, profile } = settings;
    const { movedAtMs } = identity.addressChoice ?? {};
    this.#deps = deps;
    this.#identity = identity;
    this.#memoryFile = memoryFile;
    this.#gossip = new Gossip(
      { random, cipher: new NodeGossipCipher(), epochMs: () => clock.epochMs() },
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
          ...(movedAtMs === undefined ? [] : [[MOVED_TAG, `${movedAtMs}`] as const]),
        ]),
      },
      clock.nowMs(),
    );
    this.#transport = new GossipTransport(
      { clock, log, gossip: this.#gossip },
      { onEvent: (event) => this.#hear(event) },
    );
    const { nodeId, advertiseAddress, dataPathPort } = identity;
    this.view = new EndpointIndex(nodeId);
    this.applyTimes = new ApplyTimes(() => clock.nowMs());
    this.#remembered = new EndpointCache(this.view, nodeId, memoryFile, () => deps.onChanged());
    // Not announced as a change: who made this object cannot be told of it yet.
    const vtep = { address: parseIp(advertiseAddress), port: dataPathPort, hostname };
    this.#set(VTEP_KEY, writeVtepRecord(vtep));
  }

  /** Recalls what the last agent of this host knew; gossip itself is silent until {@link start}. */
  async recall(): Promise<void> {
    await this.#remembered.load();
  }

  /**
   * What it seals and opens by, the first one being what it seals by.
   *
   * @param options - `seal`: nothing is sent in plaintext; `strict`: nothing is taken in plaintext.
   */
  setKeys(
    keys: readonly Uint8Array[],
    options: { readonly seal: boolean; readonly strict: boolean },
  ): void {
    this.#gossip.setKeys(keys, options);
  }

  /** Begins to speak; nothing happens if it has. @throws {Error} if the gossip port is taken */
  async start(): Promise<void> {
    if (this.isStarted || this.#closed) return;
    await this.#transport.start();
    const seeds = this.#early ?? [];
    this.#early = undefined;
    this.join(seeds);
  }

  /** Whether it speaks: not before {@link start}. */
  get isStarted(): boolean {
    return this.#early === undefined;
  }

  /**
   * Looks for the other nodes, as soon as it speaks.
   *
   * @param seeds - `host:port` of members; this node's own address among them does no harm.
   */
  join(seeds: readonly string[]): void {
    if (this.#early !== undefined) {
      this.#early = [...seeds]; // the newest are the ones to try
      return;
    }
    if (seeds.join() === this.#seeds) return;
    this.#seeds = seeds.join();
    this.#transport.join(this.#addressesOf(seeds));
  }

  /** Looks for the other nodes at further addresses, also at those that did not answer before. */
  seek(seeds: readonly string[]): void {
    if (this.isStarted) this.#transport.seek(this.#addressesOf(seeds));
    else this.join(seeds);
  }

  #addressesOf(seeds: readonly string[]): readonly PeerAddress[] {
    return seeds.map((seed) => {
      const { host, port } = splitHostPort(seed, this.#identity.gossipPort);
      return { address: host, port };
    });
  }

  /** Puts an entry into this node's own record, or takes it out (`undefined`). */
  announce(key: string, value: Json | undefined): void {
    if (this.#closed) return;
    this.#set(key, value);
    this.#tellSoon();
    this.#deps.onChanged();
  }

  /**
   * Resolves when all other live nodes balance by what this node and `nodes` announce, or have had a few
   * seconds for it. Calls in one turn of the event loop share a question, as tasks often stop together.
   *
   * @returns names of those that have not said so
   */
  async settled(nodes: readonly string[]): Promise<readonly string[]> {
    const key = nodes.join();
    const confirmation = this.#confirmations.get(key) ?? this.#askSoon(key, nodes);
    this.#confirmations.set(key, confirmation);
    return await confirmation;
  }

  async #askSoon(key: string, nodes: readonly string[]): Promise<readonly string[]> {
    await endOfTurn();
    this.#confirmations.delete(key);
    if (!this.isStarted || this.#closed) return [];
    return await this.#transport.askConfirmation(nodes);
  }

  /** All announced endpoints that can be read, this node's included, in no particular order. */
  *entries(): Generator<AnnouncedEndpoint> {
    for (const { by, key, record } of this.view.announced()) {
      const { node } = by;
      const isRemembered = this.#remembered.isBelieved(node);
      yield { node, key, record, text: endpointText(record), isRemembered };
    }
  }

  /** What gossip shows of all live nodes, this one included. */
  visible(): readonly VisibleEntry[] {
    return [...this.#gossip.table.visible()];
  }

  /** All known members, this node first. */
  members(): readonly MemberView[] {
    return this.#gossip.members();
  }

  /** Returns the address of a live node. */
  addressOf(nodeId: string): string | undefined {
    return this.members().find(({ name, state }) => name === nodeId && state === 'alive')?.address;
  }

  /** Lifeguard's awareness: 0 if this node keeps up with the protocol. */
  get healthScore(): number {
    return this.#gossip.localHealth;
  }

  /** Messages dropped and streams failed, by reason. */
  faults(): Record<string, number> {
    return this.#transport.counters();
  }

  /** How the endpoint tables compare with those of other nodes. */
  syncStats(): SyncStats {
    return this.#gossip.syncStats();
  }

  /** Tells the others that this node is gone for good, and forgets them. */
  async leave(): Promise<void> {
    if (this.isStarted) await this.#transport.leave();
    await this.close();
    await removeFile(this.#memoryFile);
  }

  /** Falls silent: to the others it looks like a crash, until the next agent starts. */
  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#transport.close();
    await this.#remembered.close();
  }

  /** What is announced together goes out together. */
  #tellSoon(): void {
    if (this.#isTelling || !this.isStarted) return;
    this.#isTelling = true;
    setImmediate(() => {
      this.#isTelling = false;
      if (!this.#closed) this.#transport.announce();
    });
  }

  #hear(event: GossipEvent): void {
    const { log, onChanged, onFailed, onMoved, onSide } = this.#deps;
    switch (event.kind) {
      case 'member': {
        const { name, address, state } = event.member;
        log.info({ node: name, address, change: event.change }, 'member changed');
        if (event.change === 'failed') onFailed(name);
        if (state === 'dead' || state === 'left') onSide(name, undefined);
        this.#remembered.setMember(name, state);
        if (event.change === 'updated' || event.change === 'returned') onMoved();
        break;
      }
      case 'endpoints':
        if (event.node !== this.#identity.nodeId) this.applyTimes.heard();
        this.#remembered.change(event);
        if (event.node !== this.#identity.nodeId) this.#hearSide(event);
        break;
      case 'conflict': {
        const { member, claimed } = event;
        log.error({ node: member.name, claimed }, 'two nodes have the same name');
        return;
      }
      case 'confirm':
        void this.#confirm(event);
        return;
      default:
        return;
    }
    onChanged();
  }

  #hearSide({ node, added, changed, removed }: EndpointChange): void {
    const entry = [...added, ...changed].find(({ key }) => key === SIDE_KEY);
    if (entry !== undefined) this.#deps.onSide(node, entry.value);
    else if (removed.includes(SIDE_KEY)) this.#deps.onSide(node, undefined);
  }

  async #confirm(asked: { readonly to: PeerAddress; readonly id: number }): Promise<void> {
    try {
      await this.#deps.applied();
      if (!this.#closed) this.#transport.confirm(asked);
    } catch (error) {
      this.#deps.log.warn({ error: String(error) }, 'a change is not confirmed');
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

/** From what a change takes by itself to what one takes behind a first fill, in seconds. */
const BOUNDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];

/** How long changes take from when this node hears of them until its data plane has them. */
export class ApplyTimes {
  readonly #nowMs: () => number;
  readonly #seconds = new Histogram(BOUNDS);
  /** When what is on its way was heard. BOUNDED: taken whenever changes are applied. */
  #heardMs: number[] = [];

  /** @param nowMs - A clock that never goes back, in milliseconds. */
  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** All changes that have been applied, in seconds. */
  get seconds(): HistogramCounts {
    return this.#seconds;
  }

  /** A change is heard of. */
  heard(): void {
    this.#heardMs.push(this.#nowMs());
  }

  /** Applies what was heard until now. What fails is not counted. */
  async during(apply: () => Promise<void>): Promise<void> {
    const heardMs = this.#heardMs;
    this.#heardMs = [];
    await apply();
    const nowMs = this.#nowMs();
    for (const sinceMs of heardMs) this.#seconds.observe((nowMs - sinceMs) / 1000);
  }
}
