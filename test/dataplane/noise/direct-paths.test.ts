import { test } from 'tap';
import { formatIp, type Ip, parseIp } from '../../../src/core/net/ip.ts';
import { labelBytes } from '../../../src/dataplane/noise/crypto.ts';
import {
  type DirectEffect,
  type DirectPath,
  DirectPaths,
  type ProbedPeer,
} from '../../../src/dataplane/noise/direct-paths.ts';
import { NODE_NOISE_CRYPTO as crypto } from '../../../src/dataplane/secure/noise-crypto.ts';
import { seededRandom } from '../../support/seed.ts';

const random = seededRandom();

type Send = Extract<DirectEffect, { kind: 'send' }>;

class SimNode {
  readonly keys = crypto.generateKeyPair();
  readonly known = new Map<string, DirectPath | undefined>();
  readonly net: Net;
  readonly nodeId: string;
  vtep: Ip;
  site = 0;
  localAddress: Ip = 0;
  paths!: DirectPaths;
  isAway = false;

  constructor(net: Net, nodeId: string, site: number, local: string) {
    this.net = net;
    this.nodeId = nodeId;
    this.vtep = parseIp(`203.0.113.${net.nodes.push(this)}`);
    this.start(site, local);
  }

  get spec(): ProbedPeer {
    const { nodeId, keys, vtep, localAddress } = this;
    return { nodeId, publicKey: keys.publicKey, vtep, localAddress, port: 4789 };
  }

  /** Proved paths, as `NODE ADDRESS`. */
  get direct(): string[] {
    const proved = [...this.known].filter(([, path]) => path?.isProved);
    return proved.map(([id, path]) => `${id} ${formatIp(path!.address)}`).sort();
  }

  start(site: number, local: string, cluster = 'c'): void {
    this.site = site;
    this.localAddress = parseIp(local);
    this.known.clear();
    const identity = { crypto, staticKeys: this.keys, prologue: labelBytes(cluster) };
    const clock = { nowMs: () => this.net.nowMs, epochMs: () => this.net.nowMs };
    this.paths = new DirectPaths({ identity, clock, random, address: this.localAddress });
  }

  assign(proved?: ReadonlyMap<string, Ip>): void {
    const others = this.net.nodes.filter((node) => node !== this).map(({ spec }) => spec);
    this.perform(this.paths.setPeers(others, proved));
  }

  perform(effects: readonly DirectEffect[]): void {
    for (const effect of effects) {
      if (effect.kind === 'path') this.known.set(effect.peer.nodeId, effect.path);
      else this.net.send(this, effect);
    }
  }
}

/** Sites with one-to-one NAT, in virtual time. */
class Net {
  readonly nodes: SimNode[] = [];
  readonly sent: (Send & { from: SimNode; atMs: number })[] = [];
  nowMs = 0;
  delayMs = 10;
  hasHairpin = false;
  drops: (from: SimNode, send: Send) => boolean = () => false;
  #flying: { atMs: number; to: SimNode; source: Ip; bytes: Uint8Array }[] = [];

  add(name: string, site: number, local: string): SimNode {
    return new SimNode(this, name, site, local);
  }

  send(from: SimNode, send: Send): void {
    this.sent.push({ ...send, from, atMs: this.nowMs });
    const near = this.nodes.find((one) => one.site === from.site && one.localAddress === send.to);
    const far = this.nodes.findLast(({ vtep }) => vtep === send.to);
    const to = near ?? (far?.site !== from.site || this.hasHairpin ? far : undefined);
    if (to === undefined || this.drops(from, send)) return;
    const source = near ? from.localAddress : from.vtep;
    this.#flying.push({ atMs: this.nowMs + this.delayMs, to, source, bytes: send.bytes });
  }

  assign(): void {
    for (const node of this.nodes) node.assign();
  }

  run(durationMs: number, check = () => {}): void {
    for (const endMs = this.nowMs + durationMs; this.nowMs < endMs; this.nowMs += 10) {
      const due = this.#flying.filter(({ atMs }) => atMs <= this.nowMs);
      this.#flying = this.#flying.filter(({ atMs }) => atMs > this.nowMs);
      for (const { to, source, bytes } of due) {
        if (!to.isAway) to.perform(to.paths.receive(source, bytes));
        check();
      }
      for (const node of this.nodes) {
        if (!node.isAway && node.paths.deadlineMs <= this.nowMs) node.perform(node.paths.tick());
      }
    }
  }
}

function pair(delayMs = 10): [Net, SimNode, SimNode] {
  const net = new Net();
  net.delayMs = delayMs;
  const [a, b] = [net.add('a', 1, '10.1.0.2'), net.add('b', 1, '10.1.0.3')];
  net.assign();
  return [net, a, b];
}

const BOTH = [['b 10.1.0.3'], ['a 10.1.0.2']];

test('nodes find those of their own site, although another has the same addresses', async (t) => {
  const [net, a, b] = pair();
  const [c, d] = [net.add('c', 2, '10.1.0.2'), net.add('d', 2, '10.1.0.3')];
  net.assign();
  net.run(60_000);
  t.same([a.direct, b.direct, c.direct, d.direct], [...BOTH, ['d 10.1.0.3'], ['c 10.1.0.2']]);
});

test('a node accepts a path before its peer uses it', async (t) => {
  const [net, a, b] = pair();
  b.paths.tick(); // The first probe of b is lost.
  net.run(1_000, () => t.ok(a.direct.length === 0 || b.known.get('a')));
  t.same([a.direct, b.direct], BOTH);
});

test('a path that works in one direction is not used', async (t) => {
  const [net, a, b] = pair();
  net.drops = (from) => from === b;
  net.run(120_000);
  t.same([a.direct, b.direct], [[], []]);
  t.ok(net.sent.length < 300, `the nodes back off, and have sent ${net.sent.length} probes`);
});

test('a slow path is proved, and then costs one round in 5 s', async (t) => {
  const [net, a, b] = pair(400);
  net.run(10_000);
  t.same([a.direct, b.direct], BOTH);
  const before = net.sent.length;
  net.run(50_000);
  t.ok(net.sent.length - before < 150);
});

test('a probe proves nothing', async (t) => {
  await t.test('if a host of the site relays it to the node', async (t) => {
    const net = new Net();
    const [a, b] = [net.add('a', 1, '10.1.0.2'), net.add('b', 2, '10.1.0.3')];
    net.assign();
    net.run(10);
    const { bytes } = net.sent.find(({ from }) => from === a)!;
    t.same(b.paths.receive(a.vtep, bytes), []);
    t.not(b.paths.receive(a.localAddress, bytes).length, 0, 'with its own source it counts');
    t.same(a.paths.receive(b.localAddress, bytes), [], 'nor does its reflection');
  });

  await t.test('if any bit or its length has changed', async (t) => {
    const [net, a, b] = pair();
    net.run(10);
    const { bytes } = net.sent.find(({ from }) => from === a)!;
    const flipped = Array.from({ length: bytes.length * 8 }, (_, bit) =>
      bytes.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte)),
    );
    const cut = Array.from(bytes, (_, length) => bytes.subarray(0, length));
    const all = [...flipped, ...cut, Uint8Array.of(...bytes, 0)];
    t.same(
      all.flatMap((one) => b.paths.receive(a.localAddress, one)),
      [],
    );
  });

  await t.test('if it belongs to another cluster', async (t) => {
    const [net, a, b] = pair();
    b.start(1, '10.1.0.3', 'other');
    b.assign();
    net.run(10_000);
    t.same([a.direct, b.direct], [[], []]);
  });

  await t.test('if it is replayed', async (t) => {
    const [net, a, b] = pair();
    net.run(1_000);
    const recorded = net.sent.filter(({ from }) => from === b);
    b.isAway = true;
    a.start(1, '10.1.0.2');
    a.assign();
    net.run(10);
    for (const { bytes } of recorded) a.perform(a.paths.receive(b.localAddress, bytes));
    t.same(a.direct, []);
  });
});

test('a direct path ends only if the advertised address answers in its place', async (t) => {
  const [net, a, b] = pair();
  net.hasHairpin = true;
  net.run(1_000);
  b.isAway = true;
  net.run(120_000);
  t.same(a.direct, BOTH[0], 'a silent peer keeps it');
  b.isAway = false;
  net.run(30_000);
  net.drops = (_, { to }) => to === a.localAddress || to === b.localAddress;
  net.run(10_000);
  t.same([a.direct, b.direct], [[], []], 'both switch within 10 s');
  net.drops = () => false;
  net.run(26_000);
  t.same([a.direct, b.direct], BOTH, 'both return');
});

test('one loss in ten does not end a direct path', async (t) => {
  const [net, a, b] = pair();
  net.hasHairpin = true;
  net.run(1_000);
  let count = 0;
  net.drops = () => count++ % 10 === 0;
  let hasEnded = false;
  net.run(600_000, () => {
    hasEnded ||= a.direct.length + b.direct.length < 2;
  });
  t.notOk(hasEnded);
});

test('a peer that has moved is found without new assignments', async (t) => {
  const [net, a, b] = pair();
  net.run(1_000);
  b.start(1, '10.1.0.9');
  b.assign();
  net.run(100);
  t.same(a.direct, ['b 10.1.0.9']);
  a.assign();
  t.same(a.direct, ['b 10.1.0.9'], 'the assignments then change nothing');
  b.start(2, '10.2.0.3');
  a.assign();
  t.same(a.direct, [], 'assignments with a third address end the path');
});

test('two peers that have both moved need a suggestion', async (t) => {
  const [net, a, b] = pair();
  const before = [a.spec, b.spec];
  a.start(1, '10.1.0.8');
  b.start(1, '10.1.0.9');
  a.perform(a.paths.setPeers([before[1]!]));
  b.perform(b.paths.setPeers([before[0]!]));
  net.run(60_000);
  t.same([a.direct, b.direct], [[], []]);
  a.perform(a.paths.suggest('b', b.localAddress));
  net.run(100);
  t.same([a.direct, b.direct], [['b 10.1.0.9'], ['a 10.1.0.8']]);
});

test('an address passes to the peer that proves it', async (t) => {
  const [net, a, b] = pair();
  net.run(1_000);
  b.site = 0;
  b.isAway = true;
  const c = net.add('c', 1, '10.1.0.3');
  net.assign();
  net.run(1_000);
  t.same([a.direct, c.direct], [['c 10.1.0.3'], ['a 10.1.0.2']]);
});

for (const [site, local, expected] of [
  [1, '10.1.0.9', ['c 10.1.0.9']],
  [2, '10.2.0.9', []],
] as const) {
  test(`a dead peer loses its path to the heir of its advertised address at ${local}`, async (t) => {
    const [net, a, b] = pair();
    net.run(1_000);
    b.isAway = true;
    const c = net.add('c', site, local);
    c.vtep = b.vtep;
    net.assign();
    net.run(1_000);
    t.same(a.direct, expected);
    const onlyHeir = a.paths.setPeers([c.spec]);
    t.same(onlyHeir, [], 'the removal of the dead peer leaves the route to that address alone');
  });
}

test("the previous agent's paths hold at once, and end with their peer", async (t) => {
  const [net, a, b] = pair();
  a.start(1, '10.1.0.2');
  a.assign(new Map([['b', b.localAddress]]));
  t.same(a.direct, BOTH[0]);
  net.nodes.pop();
  a.assign();
  t.same([a.direct, a.paths.deadlineMs], [[], Number.POSITIVE_INFINITY]);
});

test('a distant peer gets a keepalive every 25 s, and a public link no private packet', async (t) => {
  const net = new Net();
  const [a, b] = [net.add('a', 1, '203.0.113.1'), net.add('b', 2, '10.1.0.3')];
  net.assign();
  net.run(300_000);
  const sent = net.sent.filter(({ from }) => from === a);
  t.same(new Set(sent.map(({ to }) => to)), new Set([b.vtep]));
  const gaps = [...sent, { atMs: net.nowMs }].map(
    ({ atMs }, at) => atMs - (sent[at - 1]?.atMs ?? 0),
  );
  t.ok(Math.max(...gaps) <= 25_000);
  t.ok(sent.length < 50);
  t.ok(net.nowMs - b.paths.heardOutsideMs <= 25_000, 'the peer notes them');
});
