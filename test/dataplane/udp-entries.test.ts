// The datagrams of one client socket reach a task through several nodes.

import { type Test, test } from 'tap';
import { GATEWAY_MAC, parseIpv4 } from '../../src/core/net/address.ts';
import { PROTO_TCP, PROTO_UDP, TCP_ACK } from '../../src/core/net/packet.ts';
import { flowsOf } from '../routing-mesh/meshes.ts';
import { ethernetFrame } from './frames.ts';
import { BLUE, FAMILIES, type Family, frameIn, NOW_MS, namesOf, VIPS, World } from './world.ts';

const CLIENT = '192.0.2.7:7000';
const BOB = '240.0.1.12:53';
const REMOTE = '240.0.1.13:53';
const PEERS = { first: '198.51.100.2', second: '198.51.100.3', older: '198.51.100.4' } as const;
type Entry = keyof typeof PEERS | 'host';

/** Node of the task bob. */
class Node {
  readonly world = new World();
  readonly #family: Family;
  nowMs = NOW_MS;

  constructor(family: Family) {
    this.#family = family;
    for (const [name, address] of Object.entries(PEERS)) {
      this.world.peers.add(parseIpv4(address), 4789).changesUdpPorts = name !== 'older';
    }
  }

  send(sender: Parameters<World['sendBytes']>[0], spec: Parameters<typeof frameIn>[1]): string {
    const frame = ethernetFrame(frameIn(this.#family, { protocol: PROTO_UDP, ...spec }));
    return this.world.sendBytes(sender, frame, this.nowMs);
  }

  /** Sends a datagram of the client to bob, and returns its fate. */
  ask(entry: Entry, to = `${VIPS.publishedBob}:53`): string {
    const macs = { fromMac: namesOf('host').mac, toMac: GATEWAY_MAC };
    if (entry !== 'host') this.world.vswitch.origin.vtep.setIpv4(parseIpv4(PEERS[entry]) | 0);
    const decision =
      entry === 'host'
        ? this.send('host', { from: CLIENT, to, ...macs })
        : this.send(BLUE, { from: CLIENT, to: BOB, fromMac: GATEWAY_MAC });
    if (decision.startsWith('port-taken')) return 'returned';
    return decision.includes(CLIENT) ? 'same port' : 'other port';
  }

  /** Sends a datagram every 100 ms for three seconds. */
  stream(entry: Entry): void {
    for (let count = 0; count < 30; count++) {
      this.ask(entry);
      this.nowMs += 100;
    }
  }

  /** Returns the way of bob's reply to the client's own port. */
  replyEntry(): string | undefined {
    const decision = this.send('bob', { from: BOB, to: CLIENT, toMac: GATEWAY_MAC });
    if (decision.startsWith('port host')) return 'host';
    return Object.entries(PEERS).find(([, address]) => decision.includes(address))?.[0];
  }
}

function eachPair(name: string, body: (t: Test, node: Node, one: Entry, other: Entry) => void) {
  test(name, (t) => {
    for (const family of FAMILIES) {
      body(t, new Node(family), 'first', 'second');
      body(t, new Node(family), 'first', 'host');
      body(t, new Node(family), 'host', 'second');
    }
    t.end();
  });
}

function checkConflict(t: Test, node: Node, keeper: Entry, other: Entry): void {
  t.equal(node.ask(other), other === 'host' ? 'other port' : 'returned', other);
  t.equal(node.replyEntry(), keeper);
}

eachPair('a second node needs another source port for a new flow', (t, node, one, other) => {
  node.ask(one);
  node.nowMs += 1_500;
  checkConflict(t, node, one, other);
});

eachPair('a flow that resumes keeps its source port too', (t, node, one, other) => {
  node.ask(one);
  node.nowMs += 60_000;
  node.ask(one);
  checkConflict(t, node, one, other);
});

eachPair('a client that moves keeps its source port', (t, node, one, other) => {
  node.stream(one);
  t.equal(node.ask(other), 'same port');
  t.equal(node.replyEntry(), other);
  node.nowMs += 5_000;
  t.equal(node.ask(one), 'same port', 'also after a pause');
  t.equal(node.replyEntry(), one);
});

eachPair('a client that goes on using both nodes gets two ports', (t, node, one, other) => {
  node.stream(one);
  node.ask(other);
  checkConflict(t, node, other, one);
});

for (const family of FAMILIES) {
  test(`IPv${family}: late datagrams of a node that has changed its port move no flow`, async (t) => {
    for (const keeper of ['first', 'host'] as const) {
      const node = new Node(family);
      node.ask(keeper);
      for (let late = 0; late < 3; late++) {
        node.nowMs += 1_500;
        node.ask(keeper);
        checkConflict(t, node, keeper, 'second');
      }
      node.stream(keeper);
      t.equal(node.ask('second'), 'same port', 'the client can still move');
    }
  });

  test(`IPv${family}: no datagram is returned to an older agent`, async (t) => {
    const node = new Node(family);
    node.ask('first');
    t.equal(node.ask('older'), 'same port');
    checkConflict(t, node, 'older', 'first');
  });

  test(`IPv${family}: all returned datagrams leave again with one new port`, async (t) => {
    const node = new Node(family);
    const vip = `${VIPS.publishedRemote}:53`;
    node.ask('host', vip);
    node.nowMs += 10_000;
    const returned = { from: CLIENT, to: REMOTE, fromMac: GATEWAY_MAC };
    const resent = node.send(BLUE, returned);
    const [, client = ''] = /^port-taken: gateway>remote (\S+)>/.exec(resent) ?? [];
    t.not(client, CLIENT);
    t.equal(node.send(BLUE, returned), resent);
    const reply = { from: REMOTE, to: client, fromMac: GATEWAY_MAC, toMac: GATEWAY_MAC };
    t.equal(node.send(BLUE, reply), `port host: gateway>host ${vip}>${CLIENT}`);
    t.equal(node.world.mesh.table.mappings(PROTO_UDP), 1);
  });

  test(`IPv${family}: a routed packet that reaches no local task leaves no flow`, async (t) => {
    const node = new Node(family);
    const segment = { protocol: PROTO_TCP, tcpFlags: TCP_ACK, fromMac: GATEWAY_MAC };
    const reply = { ...segment, from: REMOTE, to: CLIENT, toMac: GATEWAY_MAC };
    t.equal(node.send(BLUE, reply), 'drop no-flow');
    for (const to of [REMOTE, '240.0.1.99:53']) {
      t.equal(node.send(BLUE, { ...segment, from: CLIENT, to }), 'drop not-local');
    }
    t.strictSame(flowsOf(node.world.mesh, node.nowMs), []);
  });
}
