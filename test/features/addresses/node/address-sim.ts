import { ok } from 'node:assert/strict';
import {
  AddressElection,
  type ElectionEffect,
} from '../../../../src/features/addresses/node/address-election.ts';
import type { Offer } from '../../../../src/features/addresses/node/address-offers.ts';
import type { Place } from '../../../../src/features/addresses/node/address-places.ts';
import type { LinkQuery } from '../../../../src/features/addresses/node/link-watch.ts';
import { TICK_MS } from '../../../../src/features/addresses/node/peer-liveness.ts';
import { seededRandom } from '../../../support/seed.ts';

/** Ticks after which the simulated gossip hides the offer of an unreachable node. */
export const SUSPICION_TICKS = 24;
/** Ticks in a second. */
export const SECOND_TICKS: number = 1_000 / TICK_MS;
/** Maximum number of unasked ARP and ND frames per second and interface. */
const FRAMES_PER_SECOND = 10;
/** Maximum time for which a node serves a link that is dead, if other nodes can tell. */
export const DEAD_LINK_TICKS: number = 7 * SECOND_TICKS;

/** Returns the place of an address on a simulated host. */
export function placeOf(address: string, mac = 'mac'): Place {
  const link = address.includes(':') ? '2001:db8::/64' : '192.0.2.0/24';
  return { link, device: 'eth0', index: 2, mac };
}

/** ARP or ND frame that a node has sent unasked. */
export interface SimFrame {
  readonly kind: 'probe' | 'announce';
  readonly address: string;
  readonly at: number;
  /** True for the first announcement of a move, which no limit delays. */
  readonly isMove: boolean;
}

/** Simulated node. Nodes exchange packets if they have the same side, and frames if the same link. */
export interface SimNode {
  readonly id: string;
  election: AddressElection;
  /** False while the agent is dead or stalled. */
  runs: boolean;
  missedTicks: number;
  side: number;
  link: number;
  /** Frames since the start of the agent. */
  frames: SimFrame[];
  /** Number of ticks for which the node's link has been dead, with two nodes to prove that. */
  deadTicks: number;
  offer: Offer | undefined;
  /** Announced addresses that wait in the socket of a stalled agent. */
  readonly unread: Set<string>;
  /** Offers of the peers as this node knows them, and the tick of the last contact. */
  readonly known: Map<string, { readonly offer: Offer | undefined; readonly at: number }>;
}

/**
 * Elections of a cluster, connected by a simulated network. Gossip takes one tick. Every run asserts
 * the limits of ARP and ND, and that no node keeps or takes an address on a dead link.
 */
export class AddressSim {
  readonly nodes: readonly SimNode[];
  readonly addresses: readonly string[];
  /** Node that clients on link 0 send to, by address. */
  readonly clientCache: Map<string, string> = new Map();
  /** Addresses for which an unknown host answers. */
  readonly foreign: Set<string> = new Set();
  /** Nodes that have reported another host at an address. */
  readonly reporters: Set<string> = new Set();
  /** Two nodes whose checks of each other are lost. Gossip still flows through the other nodes. */
  brokenPath: readonly string[] = [];
  /** Node that gossip holds as dead, whether or not it is. */
  declaredDead: string | undefined;
  /** Probability that a check or its answer is lost. */
  loss = 0;
  /** Addresses and nodes whose conntrack entries are outdated, as `ADDRESS NODE`. */
  readonly outdated: Set<string> = new Set();
  /** Nodes whose agents know no link checks. */
  older: readonly string[] = [];
  /** True if the nodes are behind NAT, from their next start. */
  isBehindNat = false;
  /** True if the switch passes no frames between the nodes, as in a private VLAN. */
  isolatesPorts = false;
  /** True if a client on link 0 asks once a second for each address that does not answer. */
  hasClient = false;
  /** Nodes that the latest holder has suspected of an unseen hold. */
  suspects: readonly string[] | undefined;
  moves = 0;
  checks = 0;
  readonly #random;
  readonly #managers: readonly string[];
  #eligible: readonly string[];
  #now = 0;

  /** Creates nodes with the given IDs, of which those that begin with `m` are managers. */
  constructor(ids: readonly string[], addresses: readonly string[], seed = 1) {
    this.#random = seededRandom(seed);
    this.addresses = addresses;
    this.#eligible = ids;
    this.#managers = ids.filter((id) => id.startsWith('m'));
    this.nodes = ids.map((id) => {
      const election = new AddressElection(this.#random, id);
      const inbox = { known: new Map(), unread: new Set<string>() };
      return {
        id,
        election,
        runs: true,
        missedTicks: 0,
        side: 0,
        link: 0,
        frames: [],
        deadTicks: 0,
        offer: undefined,
        ...inbox,
      };
    });
    for (const node of this.nodes) this.restart(node.id);
  }

  node(id: string): SimNode {
    return this.nodes.find((node) => node.id === id)!;
  }

  /** Lists the running nodes that hold an address. */
  holders(address: string): string[] {
    return this.nodes.filter((one) => one.runs && one.election.holds(address)).map(({ id }) => id);
  }

  restart(id: string): void {
    const node = this.node(id);
    Object.assign(node, {
      election: new AddressElection(this.#random, id, this.isBehindNat),
      runs: true,
    });
    Object.assign(node, { offer: undefined, frames: [], deadTicks: 0 });
    node.known.clear();
    node.unread.clear();
    this.#assign(node);
    this.setLocal(id, {});
  }

  setLocal(
    id: string,
    {
      hasLink = true,
      isStopping = false,
      mac = id,
    }: { hasLink?: boolean; isStopping?: boolean; mac?: string },
  ): void {
    const node = this.node(id);
    const places = new Map(hasLink ? this.addresses.map((one) => [one, placeOf(one, mac)]) : []);
    node.election.setLocal({ places, isStopping });
    this.#perform(node, node.election.decide());
  }

  /** Sends the assignment to the nodes, in the order of `receivers`. */
  setEligible(ids: readonly string[], receivers: readonly SimNode[] = this.nodes): void {
    this.#eligible = ids;
    for (const node of receivers) this.#assign(node);
  }

  /** Cuts nodes off from the others. An empty list heals the partition. */
  cut(ids: readonly string[], { sharesLink = false }: { sharesLink?: boolean } = {}): void {
    for (const node of this.nodes) {
      node.side = Number(ids.includes(node.id));
      node.link = sharesLink ? 0 : node.side;
    }
  }

  /** Advances the time, and calls `each` after every tick. */
  run(ticks: number, each: () => void = () => {}): void {
    for (let tick = 0; tick < ticks; tick++) {
      this.#now += 1;
      const running = this.nodes.filter(({ runs }) => runs);
      for (const node of this.nodes) {
        if (node.runs && node.missedTicks > 2) node.election.woke();
        node.missedTicks = node.runs ? 0 : node.missedTicks + 1;
      }
      for (const node of running) this.#readFrames(node);
      for (const node of running) this.#gossipTo(node);
      if (this.hasClient && this.#now % SECOND_TICKS === 0) this.#search();
      for (const node of running) this.#perform(node, node.election.tick());
      for (const node of this.nodes) this.#checkLink(node);
      for (const [address, id] of this.clientCache) {
        if (!this.holders(address).includes(id)) continue;
        for (const one of this.nodes) if (one.id !== id) this.outdated.add(`${address} ${one.id}`);
      }
      each();
    }
  }

  #search(): void {
    const listeners = this.nodes.filter(({ runs, link }) => runs && link === 0);
    for (const address of this.addresses) {
      const holder = listeners.find(({ election }) => election.holds(address));
      if (holder !== undefined && holder.id === this.clientCache.get(address)) continue;
      for (const { election } of listeners) election.searched(address);
      if (holder !== undefined) this.clientCache.set(address, holder.id);
    }
  }

  /** Asserts that a node which is alone on its link leaves the addresses to two connected nodes. */
  #checkLink(node: SimNode): void {
    const isWitness = (one: SimNode): boolean =>
      one.runs &&
      one.side === node.side &&
      one.link === 0 &&
      !this.older.includes(one.id) &&
      this.#eligible.includes(one.id) &&
      (one.offer?.subnets.length ?? 0) > 0;
    const isAlone = this.nodes.every((one) => one === node || one.link !== node.link);
    const canTell =
      node.runs && !this.isBehindNat && !this.older.includes(node.id) && !this.isolatesPorts;
    const isProven = canTell && isAlone && this.nodes.filter(isWitness).length >= 2;
    node.deadTicks = isProven ? node.deadTicks + 1 : 0;
    const { held } = node.election;
    ok(node.deadTicks <= DEAD_LINK_TICKS || held.length === 0, `${node.id} holds on a dead link`);
  }

  /** Asserts the intervals of RFC 5227 and RFC 4861, and the budget of the interface. */
  #checkFrame(node: SimNode, frame: SimFrame): void {
    const { kind, address, at, isMove } = frame;
    const last = node.frames.findLast((one) => one.kind === kind && one.address === address);
    node.frames.push(frame);
    if (isMove) return;
    const interval =
      kind === 'announce' && !address.includes(':') ? 2 * SECOND_TICKS : SECOND_TICKS;
    ok(
      last === undefined || at - last.at >= interval,
      `${node.id} repeats ${kind} ${address} early`,
    );
    const recent = node.frames.filter((one) => at - one.at <= SECOND_TICKS && !one.isMove);
    ok(recent.length <= FRAMES_PER_SECOND, `${node.id} sends ${recent.length} frames in a second`);
  }

  #assign(node: SimNode): void {
    const assigned = this.addresses.map((address) => ({ address, nodeIds: this.#eligible }));
    node.election.assign(assigned, this.#managers);
    this.#perform(node, node.election.decide());
  }

  #readFrames(node: SimNode): void {
    for (const address of node.unread) {
      node.unread.delete(address);
      this.#perform(node, node.election.contested(address));
    }
  }

  #gossipTo(node: SimNode): void {
    let hasChanged = false;
    for (const peer of this.nodes.filter((one) => one !== node)) {
      const known = node.known.get(peer.id);
      const isDeclared = peer.id === this.declaredDead;
      const isHeard = peer.runs && peer.side === node.side && !isDeclared;
      if (!isHeard && !isDeclared && this.#now - (known?.at ?? 0) < SUSPICION_TICKS) continue;
      const offer = isHeard ? peer.offer : undefined;
      node.known.set(peer.id, { offer, at: isHeard ? this.#now : 0 });
      if (offer === known?.offer) continue;
      node.election.offers.set(peer.id, offer);
      if (!isHeard) node.election.silenced(peer.id);
      hasChanged = true;
    }
    if (!hasChanged) return;
    node.election.recount();
    this.#perform(node, node.election.decide());
  }

  #perform(node: SimNode, effects: readonly ElectionEffect[]): void {
    const neighbors = () => this.nodes.filter((one) => one !== node && this.#sharesLink(one, node));
    for (const effect of effects) {
      if (effect.kind === 'probe' || effect.kind === 'announce') {
        const isMove = effects.some(
          (one) => one.kind === 'acquired' && one.address === effect.address && one.from.length > 0,
        );
        this.#checkFrame(node, { ...effect, at: this.#now, isMove });
      }
      if (effect.kind === 'acquired' || effect.kind === 'regained') {
        this.outdated.delete(`${effect.address} ${node.id}`);
      }
      if (effect.kind === 'acquired') this.suspects = effect.suspects;
      if (effect.kind === 'offer') node.offer = effect.offer;
      else if (effect.kind === 'acquired') this.moves += 1;
      else if (effect.kind === 'contested') this.reporters.add(node.id);
      else if (effect.kind === 'check') this.#check(node, this.node(effect.node), effect.nonce);
      else if (effect.kind === 'query') this.#query(node, effect);
      else if (effect.kind === 'announce') {
        if (node.link === 0) this.clientCache.set(effect.address, node.id);
        for (const one of neighbors()) {
          one.unread.add(effect.address);
          if (one.runs) this.#readFrames(one);
        }
      } else if (effect.kind === 'probe') {
        const { address } = effect;
        if (
          this.foreign.has(address) ||
          neighbors().some((one) => one.runs && one.election.holds(address))
        ) {
          this.#perform(node, node.election.contested(address));
        }
      }
    }
  }

  #check(from: SimNode, to: SimNode, nonce: Uint8Array): void {
    this.checks += 1;
    if (this.#answers(from, to)) from.election.liveness.answered(nonce);
  }

  #query(from: SimNode, { node, address, nonce }: LinkQuery): void {
    const to = this.node(node);
    if (this.older.includes(from.id) || this.older.includes(node)) return;
    if (!this.#answers(from, to)) return;
    from.election.reported(nonce, to.election.linkScore(address));
    if (this.#sharesLink(from, to) && this.#random.next() >= this.loss) from.election.echoed(nonce);
  }

  #answers(from: SimNode, to: SimNode): boolean {
    if (this.brokenPath.includes(from.id) && this.brokenPath.includes(to.id)) return false;
    return to.runs && to.side === from.side && this.#random.next() >= this.loss;
  }

  #sharesLink(a: SimNode, b: SimNode): boolean {
    return a.link === b.link && !this.isolatesPorts;
  }
}
