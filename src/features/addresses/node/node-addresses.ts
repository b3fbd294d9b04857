import { EventEmitter, once } from 'node:events';
import type { Random } from '../../../core/capabilities.ts';
import type { RoundTripOf } from '../../../core/distance.ts';
import { splitHostPort } from '../../../core/net/ip.ts';
import type { Scope } from '../../../core/scope.ts';
import type { Json } from '../../../core/store.ts';
import type { PeerAddress } from '../../../gossip/peer-address.ts';
import { KernelChanges } from '../../../io/routing/kernel-changes.ts';
import type { Identity } from '../../../node/files/identity.ts';
import type { ClusterGossip } from '../../../node/gossip/cluster-gossip.ts';
import { type AddressHolder, vacancyWarnings } from '../../../protocol/address-holders.ts';
import { MANAGER_PORT } from '../../../protocol/manager-port.ts';
import type { AssignmentSet } from '../../../protocol/session-protocol.ts';
import { AddressElection, type ElectionEffect } from './address-election.ts';
import { AddressLinks } from './address-links.ts';
import type { WantedAddress } from './address-places.ts';
import { MovedConnections, type MovedConnectionsDeps } from './moved-connections.ts';
import { macBytes } from './neighbor-frames.ts';
import { NONCE_BYTES, TICK_MS } from './peer-liveness.ts';

/** Key under which a node announces the addresses that it holds or could hold. */
const ADDRESSES_KEY = 'addresses';
/** First byte of a liveness check and of its answer. A nonce follows. */
const CHECK = 1;
const ANSWER = 2;
/** First byte of a query about a link. A nonce follows, and a floating address on the link as text. */
const QUERY = 3;
/** First byte of the answer to a query. The nonce follows, then the link's score and the MAC. */
const REPORT = 4;
const REPORT_BYTES = 7;
/** Time for which a stopping node still forwards, while clients switch to the successor. */
const LINGER_MS = 250;
/** Pause between two ticks after which a standby may have taken over. */
const ASLEEP_MS = 3 * TICK_MS;

export interface NodeAddressesDeps extends Omit<MovedConnectionsDeps, 'holds' | 'view' | 'nodeId'> {
  readonly random: Random;
  readonly peers: ClusterGossip;
  readonly roundTripOf: RoundTripOf;
  /** Returns the floating addresses whose traffic this host can forward. */
  readonly forwarded: () => readonly string[];
}

/** State of a floating address, as this node sees it. */
export interface AddressStatus extends AddressHolder {
  readonly isHeld: boolean;
  /** Interface of this host on the address's link. Absent if the host cannot hold the address. */
  readonly device?: string | undefined;
}

/** Connects the election to gossip and the links. Has no timer or socket without addresses. */
export class NodeAddresses {
  takeovers = 0;
  readonly #deps: NodeAddressesDeps;
  readonly #election: AddressElection;
  readonly #links: AddressLinks;
  readonly #connections: MovedConnections;
  readonly #events = new EventEmitter<{ released: [] }>();
  #assigned: (Pick<AssignmentSet, 'addresses' | 'nodes'> & { managerIds: string[] }) | undefined;
  /** Owner of the ticks and the watch of the kernel. Undefined while there are no addresses. */
  #ticking: Scope | undefined;
  /** Addresses that the links were last set up for, as JSON. Undefined after a change on the host. */
  #followed: string | undefined;
  #following: Promise<void> | undefined;
  /**
   * Addresses without a holder since this agent's start or since it released them. Their clients can
   * still send to this host. BOUNDED by the assignments.
   */
  #unsettled: readonly string[] = [];
  /** Interfaces whose links count as dead. BOUNDED by the assignments. */
  #deadDevices: readonly string[] = [];
  #isStopping = false;
  #isDecisionDue = false;

  constructor(deps: NodeAddressesDeps, { nodeId, localAddress }: Identity) {
    const election = new AddressElection(deps.random, nodeId, localAddress !== undefined);
    const holds = (address: string): boolean => election.holds(address);
    const contested = (address: string): void => this.#perform(election.contested(address));
    this.#deps = deps;
    this.#election = election;
    this.#links = new AddressLinks({
      log: deps.scope.log,
      holds,
      contested,
      searched: (address) => election.searched(address),
      echoed: (nonce) => election.echoed(nonce),
    });
    this.#connections = new MovedConnections({ ...deps, view: deps.peers.view, holds, nodeId });
    deps.peers.watch(ADDRESSES_KEY, (node, offer, isSilent) => {
      if (isSilent) election.silenced(node);
      this.#offerChanged(node, offer);
    });
    deps.peers.onDirect = (message, from) => this.#receive(message, from);
  }

  /** Returns the holder of each address, or the reason why the address has none. */
  holders(): readonly AddressHolder[] {
    return this.#election.offers.holders();
  }

  status(): readonly AddressStatus[] {
    return this.holders().map((holder) => ({
      ...holder,
      isHeld: this.#election.holds(holder.address),
      device: this.#links.places.get(holder.address)?.device,
    }));
  }

  /** Warnings about addresses without a holder, and about this host's dead links. */
  get warnings(): readonly string[] {
    const dead = this.#deadDevices.map(
      (device) =>
        `${device} has carrier, but does not reach the other nodes on its link. This node leaves the floating addresses there to them. Check the switch port and its VLAN`,
    );
    return [...vacancyWarnings(this.holders()), ...dead];
  }

  restore(): Promise<void> {
    return this.#connections.awaitHolders();
  }

  /** Call this method as soon as the assignments change: a removed node's ban starts a takeover. */
  define({ nodes }: AssignmentSet, before: AssignmentSet | undefined): void {
    if (before && nodes !== before.nodes) this.#connections.nodesChanged(nodes, before.nodes);
  }

  /** Follows the assignments. Call this method after the ports have been published. */
  assign(assignments: AssignmentSet): void {
    const { addresses = [], nodes } = assignments;
    const before = this.#assigned;
    if (this.#isStopping || (addresses.length === 0 && this.#ticking === undefined)) return;
    const isSame = addresses === before?.addresses && nodes === before.nodes;
    const managerIds = managerIdsOf(assignments);
    if (isSame && managerIds.join() === before.managerIds.join() && this.#ticking) return;
    if (before === undefined) this.#unsettled = addresses.map(({ address }) => address);
    this.#assigned = { addresses, managerIds, nodes };
    this.#election.assign(addresses, managerIds);
    this.#perform(this.#election.decide());
    if (this.#election.held.length > 0) this.#connections.reportStandby();
    if (addresses.length > 0) this.#ticking ??= this.#startTicks();
    else {
      this.#forgetSettled();
      void this.#end();
    }
  }

  /** Takes a peer's offer from gossip. `offer` is undefined if the peer has none, or is dead. */
  #offerChanged(node: string, offer: Json | undefined): void {
    this.#election.offers.set(node, offer);
    if (this.#ticking === undefined || this.#isDecisionDue) return;
    this.#isDecisionDue = true;
    setImmediate(() => {
      this.#isDecisionDue = false;
      this.recount();
      if (this.#ticking !== undefined) this.#perform(this.#election.decide());
    });
  }

  /** Checks again which nodes are reachable, such as after the loss of the session. */
  recount(): void {
    this.#election.recount();
  }

  /** Answers a peer's check or query, or takes an answer. Older agents ignore queries. */
  #receive(message: Uint8Array, from: PeerAddress): void {
    if (this.#ticking === undefined || message.length < 1 + NONCE_BYTES) return;
    const [kind] = message;
    const [nonce, rest] = [message.subarray(1, 1 + NONCE_BYTES), message.subarray(1 + NONCE_BYTES)];
    const answer = (...bytes: number[]) =>
      this.#deps.peers.sendDirect(from, Uint8Array.from(bytes));
    if (kind === CHECK) answer(ANSWER, ...nonce);
    else if (kind === ANSWER) this.#election.liveness.answered(nonce);
    else if (kind === QUERY) {
      const address = Buffer.from(rest).toString();
      const mac = this.#links.places.get(address)?.mac;
      if (mac === undefined) return;
      answer(REPORT, ...nonce, this.#election.linkScore(address), ...macBytes(mac));
    } else if (kind === REPORT && rest.length === REPORT_BYTES) {
      const address = this.#election.reported(nonce, rest[0] ?? 0);
      if (address !== undefined) this.#links.requestEcho(address, rest.subarray(1), nonce);
    }
  }

  /** Hands all addresses over, which takes at most a few seconds. Gossip must still run. */
  async handOver(): Promise<void> {
    const hasHeld = this.#election.held.length > 0;
    this.#isStopping = true;
    this.#localChanged();
    while (this.#election.held.length > 0) await once(this.#events, 'released');
    if (hasHeld && this.holders().some(({ reason }) => reason !== 'no-node'))
      await this.#deps.scope.pause(LINGER_MS);
    await this.#end();
  }

  #startTicks(): Scope {
    const scope = this.#deps.scope.child();
    const changes = scope.own(KernelChanges.open(scope.log));
    let lastMs = scope.clock.nowMs();
    const tick = (): number => {
      if (scope.clock.nowMs() - lastMs > ASLEEP_MS) this.#election.woke();
      lastMs = scope.clock.nowMs();
      if (changes.take().has('route')) this.#followed = undefined;
      this.#tick();
      return TICK_MS;
    };
    // The election counts time in ticks, so a failed tick must not delay the next one.
    scope.loop('floating addresses', tick, [TICK_MS, TICK_MS]).wake(TICK_MS);
    return scope;
  }

  async #end(): Promise<void> {
    void this.#ticking?.close();
    this.#ticking = undefined;
    await this.#following;
    if (this.#ticking === undefined) await this.#follow([]);
  }

  #tick(): void {
    const { peers, forwarded } = this.#deps;
    if (!peers.isStarted && !this.#isStopping) return;
    const served = new Set(forwarded());
    const wanted = (this.#assigned?.addresses ?? [])
      .filter(({ address }) => served.has(address))
      .map(({ address, device }) => ({ address, ...(device !== undefined && { device }) }));
    const isCurrent = JSON.stringify(wanted) === this.#followed && !this.#links.isOutdated;
    if (!isCurrent && this.#following === undefined) void this.#follow(wanted);
    this.#election.liveness.measure(this.#deps.roundTripOf);
    this.#perform(this.#election.tick());
    this.#logDeadLinks();
    this.#forgetSettled();
  }

  #logDeadLinks(): void {
    const dead = [...this.#links.places].filter(([address]) => this.#election.isLinkDead(address));
    const devices = [...new Set(dead.map(([, { device }]) => device))];
    for (const device of devices.filter((one) => !this.#deadDevices.includes(one))) {
      this.#deps.scope.log.warn({ device }, 'the link of a floating address is dead');
    }
    this.#deadDevices = devices;
  }

  /** Forgets the connections of unsettled addresses, once those have a holder or are gone. */
  #forgetSettled(): void {
    if (this.#unsettled.length === 0) return;
    const vacant = this.#vacant();
    const settled = this.#unsettled.filter((address) => !vacant.has(address));
    this.#unsettled = this.#unsettled.filter((address) => vacant.has(address));
    if (settled.length > 0) void this.#connections.forget(settled);
  }

  #vacant(): ReadonlySet<string> {
    const unheld = this.holders().filter(({ nodeId }) => nodeId === undefined);
    return new Set(unheld.map(({ address }) => address));
  }

  #follow(addresses: readonly WantedAddress[]): Promise<void> {
    this.#followed = JSON.stringify(addresses);
    this.#following ??= this.#links
      .follow(addresses)
      .then(() => this.#localChanged())
      .catch((error: unknown) => {
        this.#followed = undefined;
        this.#deps.scope.failed('floating addresses', error);
      })
      .finally(() => {
        this.#following = undefined;
      });
    return this.#following;
  }

  #localChanged(): void {
    this.#election.setLocal({ places: this.#links.places, isStopping: this.#isStopping });
    this.#perform(this.#election.decide());
  }

  #ask(node: string, ...bytes: readonly number[]): void {
    const to = this.#deps.peers.gossipAddressOf(node);
    if (to !== undefined) this.#deps.peers.sendDirect(to, Uint8Array.from(bytes));
  }

  #perform(effects: readonly ElectionEffect[]): void {
    const { peers } = this.#deps;
    const { log } = this.#deps.scope;
    for (const effect of effects) {
      if (effect.kind === 'check') this.#ask(effect.node, CHECK, ...effect.nonce);
      else if (effect.kind === 'query') {
        this.#ask(effect.node, QUERY, ...effect.nonce, ...Buffer.from(effect.address));
      } else if (effect.kind === 'offer') peers.announce(ADDRESSES_KEY, effect.offer);
      else if (effect.kind === 'probe' || effect.kind === 'announce') this.#links.send(effect);
      else if (effect.kind === 'contested') {
        log.warn({ address: effect.address }, 'another host answers for a floating address');
      } else if (effect.kind === 'released') {
        log.info({ address: effect.address, reason: effect.reason }, 'floating address released');
        this.#events.emit('released');
      }
    }
    const released = effects.flatMap((effect) =>
      effect.kind === 'released' ? effect.address : [],
    );
    if (released.length > 0 && !this.#isStopping) {
      void this.#connections.forget(released);
      const vacant = this.#vacant();
      this.#unsettled = [
        ...new Set([...this.#unsettled, ...released.filter((one) => vacant.has(one))]),
      ];
    }
    const acquired = effects.filter((effect) => effect.kind === 'acquired');
    this.takeovers += acquired.length;
    for (const { address, from } of acquired) {
      const device = this.#links.places.get(address)?.device;
      log.info({ address, device, from }, 'floating address taken');
    }
    const moved = [...acquired, ...effects.filter((effect) => effect.kind === 'regained')];
    if (moved.length === 0) return;
    void this.#connections.recover(
      moved.map(({ address }) => address),
      [...moved.flatMap(({ from }) => from), ...acquired.flatMap(({ suspects }) => suspects)],
    );
  }
}

/** Names one node per manager. A host that has joined again would also answer for its former node. */
export function managerIdsOf({ managers, nodes, liveness }: AssignmentSet): string[] {
  const hosts = new Set(managers.map((manager) => splitHostPort(manager, MANAGER_PORT).host));
  return [...hosts].sort().flatMap((host) => {
    const ids = nodes.filter(({ address }) => address === host).map(({ id }) => id);
    return ids.find((id) => !liveness?.downNodeIds.includes(id)) ?? ids.slice(0, 1);
  });
}
