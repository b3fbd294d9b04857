import { EventEmitter, once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';
import type { Random } from '../../core/capabilities.ts';
import type { Json } from '../../core/store.ts';
import type { PeerAddress } from '../../gossip/peer-address.ts';
import { AddressEvents } from '../../io/linux/address-events.ts';
import { watchInterfaces } from '../../io/linux/interface-watch.ts';
import { MANAGER_PORT, splitHostPort } from '../../io/manager-client.ts';
import type { AddressHolder } from '../../manager/protocol/address-holders.ts';
import type { AssignmentSet } from '../../manager/protocol/session-protocol.ts';
import type { StepFailed } from '../common/shared-deps.ts';
import { ADDRESSES_KEY } from '../tables/announcements.ts';
import type { ClusterGossip } from '../tables/cluster-gossip.ts';
import { AddressElection, type ElectionEffect } from './address-election.ts';
import { AddressLinks } from './address-links.ts';
import { MovedConnections, type MovedConnectionsDeps } from './moved-connections.ts';
import { NONCE_BYTES, TICK_MS } from './peer-liveness.ts';

/** First byte of a liveness check and of its answer. A nonce follows. */
const CHECK = 1;
const ANSWER = 2;
/** Time for which a stopping node still forwards, while clients switch to the successor. */
const LINGER_MS = 250;
/** Pause between two ticks after which a standby may have taken over. */
const ASLEEP_MS = 3 * TICK_MS;

export interface NodeAddressesDeps extends Omit<MovedConnectionsDeps, 'holds' | 'view'> {
  readonly random: Random;
  readonly peers: ClusterGossip;
  /** Returns the floating addresses whose traffic this host can forward. */
  readonly forwarded: () => readonly string[];
  readonly failed: StepFailed;
}

/** State of a floating address, as this node sees it. */
export interface AddressStatus extends AddressHolder {
  readonly isHeld: boolean;
  /** Interface of this host on the address's subnet. Absent if the host cannot hold the address. */
  readonly device?: string | undefined;
}

/**
 * This node's part in the floating addresses. Connects the election to gossip and to the links.
 * Without addresses, the node has no timer and no socket for them.
 */
export class NodeAddresses {
  /** Number of times that this node has taken an address. */
  takeovers = 0;
  readonly #deps: NodeAddressesDeps;
  readonly #election: AddressElection;
  readonly #links: AddressLinks;
  readonly #connections: MovedConnections;
  readonly #events = new EventEmitter<{ released: [] }>();
  #assigned: Pick<AssignmentSet, 'addresses' | 'managers' | 'nodes'> | undefined;
  /** Ends the ticks and the watches of the kernel. Undefined while there are no addresses. */
  #stopTicks: (() => void) | undefined;
  /** Addresses that the links were last set up for. Undefined after a change of the interfaces. */
  #followed: readonly string[] | undefined;
  #following: Promise<void> | undefined;
  /** Addresses from this agent's start that have had no holder since. BOUNDED by the assignments. */
  #inherited: ReadonlySet<string> = new Set();
  #isStopping = false;
  #isDecisionDue = false;

  constructor(deps: NodeAddressesDeps, nodeId: string) {
    const election = new AddressElection(deps.random, nodeId);
    const holds = (address: string): boolean => election.holds(address);
    const contested = (address: string): void => this.#perform(election.contested(address));
    this.#deps = deps;
    this.#election = election;
    this.#links = new AddressLinks({ log: deps.log, holds, contested });
    this.#connections = new MovedConnections({ ...deps, view: deps.peers.view, holds });
  }

  /** Returns the holder of each address, or the reason why the address has none. */
  holders(): readonly AddressHolder[] {
    return this.#election.offers.holders();
  }

  status(): readonly AddressStatus[] {
    return this.holders().map((holder) => ({
      ...holder,
      isHeld: this.#election.holds(holder.address),
      device: this.#links.deviceOf(holder.address),
    }));
  }

  /** Follows the assignments. Call this method after the ports have been published. */
  assign({ addresses = [], managers, nodes }: AssignmentSet): void {
    const before = this.#assigned;
    if (this.#isStopping || (addresses.length === 0 && this.#stopTicks === undefined)) return;
    const isSame = addresses === before?.addresses && nodes === before.nodes;
    if (isSame && managers.join() === before.managers.join() && this.#stopTicks) return;
    if (before === undefined) this.#inherited = new Set(addresses.map(({ address }) => address));
    this.#assigned = { addresses, managers, nodes };
    const hosts = managers.map((manager) => splitHostPort(manager, MANAGER_PORT).host);
    const managerIds = nodes.filter(({ address }) => hosts.includes(address)).map(({ id }) => id);
    this.#election.assign(addresses, managerIds);
    this.#perform(this.#election.decide());
    if (addresses.length > 0) this.#stopTicks ??= this.#startTicks();
    else void this.#end();
  }

  /** Takes a peer's offer from gossip. `offer` is undefined if the peer has none, or is dead. */
  offerChanged(node: string, offer: Json | undefined): void {
    this.#election.offers.set(node, offer);
    if (this.#stopTicks === undefined || this.#isDecisionDue) return;
    this.#isDecisionDue = true;
    setImmediate(() => {
      this.#isDecisionDue = false;
      this.recount();
      if (this.#stopTicks !== undefined) this.#perform(this.#election.decide());
    });
  }

  /** Checks again which nodes are reachable, such as after the loss of the session. */
  recount(): void {
    this.#election.recount();
  }

  /** Answers a liveness check, or takes an answer. */
  receive(message: Uint8Array, from: PeerAddress): void {
    if (this.#stopTicks === undefined || message.length !== 1 + NONCE_BYTES) return;
    const nonce = message.subarray(1);
    if (message[0] === CHECK) this.#deps.peers.sendDirect(from, Uint8Array.of(ANSWER, ...nonce));
    else if (message[0] === ANSWER) this.#election.liveness.answered(nonce);
  }

  /** Hands all addresses over, which takes at most a few seconds. Gossip must still run. */
  async close(): Promise<void> {
    const hasHeld = this.#election.held.length > 0;
    this.#isStopping = true;
    this.#localChanged();
    while (this.#election.held.length > 0) await once(this.#events, 'released');
    if (hasHeld && this.holders().some(({ reason }) => reason !== 'no-node'))
      await delay(LINGER_MS);
    await this.#end();
  }

  #startTicks(): () => void {
    const changed = (): void => {
      this.#followed = undefined;
    };
    const addressEvents = AddressEvents.open();
    const onAddressEvent = (): void => {
      if (addressEvents.take()) changed();
      addressEvents.wait(onAddressEvent);
    };
    addressEvents.wait(onAddressEvent);
    const unwatch = watchInterfaces(changed);
    const { clock } = this.#deps;
    let lastMs = clock.nowMs();
    const timer = setInterval(() => {
      if (clock.nowMs() - lastMs > ASLEEP_MS) this.#election.woke();
      lastMs = clock.nowMs();
      this.#tick();
    }, TICK_MS);
    return () => {
      clearInterval(timer);
      unwatch();
      addressEvents.close();
    };
  }

  async #end(): Promise<void> {
    this.#stopTicks?.();
    this.#stopTicks = undefined;
    await this.#following;
    if (this.#stopTicks === undefined) await this.#follow([]);
  }

  #tick(): void {
    const { peers, forwarded } = this.#deps;
    if (!peers.isStarted && !this.#isStopping) return;
    const addresses = forwarded();
    const isCurrent = addresses.join() === this.#followed?.join() && !this.#links.hasFailed;
    if (!isCurrent && this.#following === undefined) void this.#follow(addresses);
    this.#perform(this.#election.tick());
    if (this.#inherited.size > 0) this.#forgetInherited();
  }

  /** Forgets the connections of the previous agent, as soon as their addresses have a holder. */
  #forgetInherited(): void {
    const holders = this.holders().filter(({ address }) => this.#inherited.has(address));
    const taken = holders.flatMap(({ address, nodeId }) => (nodeId === undefined ? [] : address));
    const vacant = holders.filter(({ nodeId }) => nodeId === undefined);
    this.#inherited = new Set(vacant.map(({ address }) => address));
    if (taken.length > 0) void this.#connections.forget(taken);
  }

  #follow(addresses: readonly string[]): Promise<void> {
    this.#followed = addresses;
    this.#following ??= this.#links
      .follow(addresses)
      .then(() => this.#localChanged())
      .catch((error: unknown) => {
        this.#followed = undefined;
        this.#deps.failed(error, 'floating addresses');
      })
      .finally(() => {
        this.#following = undefined;
      });
    return this.#following;
  }

  #localChanged(): void {
    this.#election.setLocal({ subnets: this.#links.subnets, isStopping: this.#isStopping });
    this.#perform(this.#election.decide());
  }

  #perform(effects: readonly ElectionEffect[]): void {
    const { log, peers } = this.#deps;
    for (const effect of effects) {
      if (effect.kind === 'check') {
        const to = peers.gossipAddressOf(effect.node);
        if (to !== undefined) peers.sendDirect(to, Uint8Array.of(CHECK, ...effect.nonce));
      } else if (effect.kind === 'offer') peers.announce(ADDRESSES_KEY, effect.offer);
      else if (effect.kind === 'probe') this.#links.probe(effect.address);
      else if (effect.kind === 'announce') this.#links.announce(effect.address);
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
    if (released.length > 0 && !this.#isStopping) void this.#connections.forget(released);
    const acquired = effects.filter((effect) => effect.kind === 'acquired');
    this.takeovers += acquired.length;
    for (const { address, from } of acquired) {
      log.info({ address, device: this.#links.deviceOf(address), from }, 'floating address taken');
    }
    const moved = [...acquired, ...effects.filter((effect) => effect.kind === 'regained')];
    if (moved.length === 0) return;
    void this.#connections.recover(
      moved.map(({ address }) => address),
      moved.flatMap(({ from }) => from),
    );
  }
}
