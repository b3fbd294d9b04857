// A client's segments with one source port reach a task through several nodes.

import { type Test, test } from 'tap';
import { GATEWAY_MAC, parseIpv4 } from '../../src/core/net/address.ts';
import { TCP_ACK, TCP_RST, TCP_SYN } from '../../src/core/net/packet.ts';
import { ethernetFrame } from './frames.ts';
import { TestTracking } from './test-tracking.ts';
import { BLUE, FAMILIES, type Family, frameIn, NOW_MS, namesOf, VIPS, World } from './world.ts';

const CLIENT = '192.0.2.7:7000';
const BOB = '240.0.1.12:80';
const PEERS = { first: '198.51.100.2', second: '198.51.100.3' } as const;
type Entry = keyof typeof PEERS | 'host';
/** Sequence number of the SYN. The connection's numbers wrap. */
const FIRST = 0xffff_fff0;
const FAR = FIRST + 2 ** 30;

/** Node of the task bob. */
class Node {
  readonly world = new World();
  readonly tracking = new TestTracking(this.world);
  readonly #family: Family;
  #nowMs = NOW_MS;

  constructor(family: Family) {
    this.#family = family;
    for (const address of Object.values(PEERS)) this.world.peers.add(parseIpv4(address), 4789);
  }

  connect(entry: Entry, sequence = FIRST): void {
    this.#nowMs += 1_000;
    this.ask(entry, sequence, TCP_SYN);
    this.replyEntry(TCP_SYN | TCP_ACK);
    this.ask(entry, sequence + 1);
  }

  /** Sends a segment of the client to bob, and returns the decision. */
  ask(entry: Entry, sequence: number, tcpFlags = TCP_ACK): string {
    const segment = { from: CLIENT, tcpFlags, sequence: sequence >>> 0, acknowledgment: 901 };
    if (entry === 'host') {
      const macs = { fromMac: namesOf('host').mac, toMac: GATEWAY_MAC };
      return this.#send('host', { ...segment, ...macs, to: `${VIPS.publishedBob}:80` });
    }
    this.world.vswitch.origin.vtep.setIpv4(parseIpv4(PEERS[entry]) | 0);
    return this.#send(BLUE, { ...segment, to: BOB, fromMac: GATEWAY_MAC });
  }

  /** Returns the way of bob's reply to the client's own port. */
  replyEntry(tcpFlags = TCP_ACK): string | undefined {
    const reply = { from: BOB, to: CLIENT, toMac: GATEWAY_MAC, tcpFlags, sequence: 900 };
    const decision = this.#send('bob', reply);
    if (decision.startsWith('port host')) return 'host';
    return Object.entries(PEERS).find(([, address]) => decision.includes(address))?.[0];
  }

  #send(sender: Parameters<World['sendBytes']>[0], spec: Parameters<typeof frameIn>[1]): string {
    return this.world.sendBytes(sender, ethernetFrame(frameIn(this.#family, spec)), this.#nowMs);
  }
}

function eachPair(name: string, body: (t: Test, node: Node, one: Entry, other: Entry) => void) {
  test(name, async (t) => {
    for (const family of FAMILIES) {
      body(t, new Node(family), 'first', 'second');
      body(t, new Node(family), 'first', 'host');
      body(t, new Node(family), 'host', 'second');
    }
  });
}

eachPair('the search for another connection displaces no flow', (t, node, one, other) => {
  node.connect(one);
  for (const sequence of [FAR, FIRST - 1]) {
    const decision = node.ask(other, sequence);
    if (other === 'host') t.match(decision, /^port bob.* 192\.0\.2\.7:(?!7000>)/);
    else t.equal(decision, `reset: gateway>gateway ${BOB}>${CLIENT}`);
    t.equal(node.replyEntry(), one);
  }
});

eachPair('the reset of another connection displaces no flow', (t, node, one, other) => {
  node.connect(one);
  t.notMatch(node.ask(other, FAR, TCP_RST), CLIENT);
  t.equal(node.replyEntry(), one);
});

eachPair('a connection moves with a keepalive, and back with data', (t, node, one, other) => {
  node.connect(one);
  node.ask(other, FIRST);
  t.equal(node.replyEntry(), other);
  node.ask(one, FIRST + 2 ** 24);
  t.equal(node.replyEntry(), one);
});

eachPair('a connection moves after a large upload', (t, node, one, other) => {
  node.connect(one);
  const { table, slot } = node.world.mesh.tracker;
  table.records.count(slot, true, 2 ** 20, FAR - FIRST);
  node.ask(other, FAR);
  t.equal(node.replyEntry(), other);
});

eachPair('a connection moves that has reused an open record', (t, node, one, other) => {
  node.connect(one);
  node.connect(one, FAR);
  node.ask(other, FAR + 1);
  t.equal(node.replyEntry(), other);
});
