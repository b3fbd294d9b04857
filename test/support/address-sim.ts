import { AddressElection, type ElectionEffect } from '../../src/node/addresses/address-election.ts';
import type { Offer } from '../../src/node/addresses/address-offers.ts';
import { seededRandom } from './gossip-sim.ts';

/** Ticks after which the simulated gossip hides the offer of an unreachable node. */
const SUSPICION_TICKS = 24;
const SUBNET = '192.0.2.0/24';

/** Simulated node. Nodes exchange packets if they have the same side, and frames if the same link. */
export interface SimNode {
  readonly id: string;
  election: AddressElection;
  /** False while the agent is dead or stalled. */
  runs: boolean;
  missedTicks: number;
  side: number;
  link: number;
  offer: Offer | undefined;
  /** Announced addresses that wait in the socket of a stalled agent. */
  readonly unread: Set<string>;
  /** Offers of the peers as this node knows them, and the tick of the last contact. */
  readonly known: Map<string, { readonly offer: Offer | undefined; readonly at: number }>;
}

/** Elections of a cluster, connected by a simulated network. Gossip takes one tick. */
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
  /** Probability that a check or its answer is lost. */
  loss = 0;
  /** Addresses and nodes whose conntrack entries are outdated, as `ADDRESS NODE`. */
  readonly outdated: Set<string> = new Set();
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
    Object.assign(node, { election: new AddressElection(this.#random, id), runs: true });
    node.offer = undefined;
    node.known.clear();
    node.unread.clear();
    this.#assign(node);
    this.setLocal(id, {});
  }

  setLocal(
    id: string,
    { hasLink = true, isStopping = false }: { hasLink?: boolean; isStopping?: boolean },
  ): void {
    const node = this.node(id);
    const subnets = new Map(hasLink ? this.addresses.map((address) => [address, SUBNET]) : []);
    node.election.setLocal({ subnets, isStopping });
    this.#perform(node, node.election.decide());
  }

  setEligible(ids: readonly string[]): void {
    this.#eligible = ids;
    for (const node of this.nodes) this.#assign(node);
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
      for (const node of running) this.#perform(node, node.election.tick());
      for (const [address, id] of this.clientCache) {
        if (!this.holders(address).includes(id)) continue;
        for (const one of this.nodes) if (one.id !== id) this.outdated.add(`${address} ${one.id}`);
      }
      each();
    }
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
      const isHeard = peer.runs && peer.side === node.side;
      if (!isHeard && this.#now - (known?.at ?? 0) < SUSPICION_TICKS) continue;
      const offer = isHeard ? peer.offer : undefined;
      node.known.set(peer.id, { offer, at: isHeard ? this.#now : 0 });
      if (offer === known?.offer) continue;
      node.election.offers.set(peer.id, offer);
      hasChanged = true;
    }
    if (!hasChanged) return;
    node.election.recount();
    this.#perform(node, node.election.decide());
  }

  #perform(node: SimNode, effects: readonly ElectionEffect[]): void {
    const neighbors = () => this.nodes.filter((one) => one !== node && one.link === node.link);
    for (const effect of effects) {
      if (effect.kind === 'acquired' || effect.kind === 'regained') {
        this.outdated.delete(`${effect.address} ${node.id}`);
      }
      if (effect.kind === 'offer') node.offer = effect.offer;
      else if (effect.kind === 'acquired') this.moves += 1;
      else if (effect.kind === 'contested') this.reporters.add(node.id);
      else if (effect.kind === 'check') this.#check(node, this.node(effect.node), effect.nonce);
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
    if (this.brokenPath.includes(from.id) && this.brokenPath.includes(to.id)) return;
    if (to.runs && to.side === from.side && this.#random.next() >= this.loss) {
      from.election.liveness.answered(nonce);
    }
  }
}
