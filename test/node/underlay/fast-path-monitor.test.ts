import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { parseIpv4 } from '../../../src/core/net/address.ts';
import type { Ip } from '../../../src/core/net/ip.ts';
import { Scope } from '../../../src/core/scope.ts';
import type { DataPlaneCommand } from '../../../src/dataplane/commands.ts';
import { PathMonitor, type Vtep } from '../../../src/node/underlay/path-monitor.ts';
import { seededRandom } from '../../support/seed.ts';

const PORT = 4790;
const OUTER_IPV4_BYTES = 28;
const RTT_MS = 2;

type Route = 'program' | 'socket' | 'ordinary';

interface Task {
  readonly atMs: number;
  readonly run: () => void;
}

function vtep(index: number): Vtep {
  const address = parseIpv4('10.1.0.1') + index;
  return { node: `node${index}`, address, port: 4789, fastPathPort: PORT };
}

const PEER = vtep(0);
const CURRENT_PEER: Vtep = { ...PEER, answersOffloadProbes: true };

/** Path monitor in virtual time, with an underlay whose faults apply to all peers. */
class World {
  readonly scope: Scope;
  readonly monitor: PathMonitor;
  nowMs = 1_000;
  /** Routes on which all probes are lost. */
  cut: readonly Route[] = [];
  mtuBytes = 1500;
  /** Checks whether the path of a source port loses the packets of the BPF program. */
  isLost = (_sourcePort: number, _bytes: number): boolean => false;
  /** Offloads whose probes are lost. */
  faultyOffloads: readonly string[] = [];
  /** Probability that a probe is lost, and that its reply is lost. */
  lossRatio = 0;
  /** Peers that receive continuous traffic. */
  readonly busy = new Set<Ip>();
  /** Fast path ports that the packet threads use. */
  readonly ports = new Map<Ip, number>();
  probes: { atMs: number; to: Ip; route: Route; port?: number; bytes: number }[] = [];
  readonly logged: [message: string, fields: unknown][] = [];
  readonly #random = seededRandom(1);
  readonly #tasks = new Set<Task>();

  constructor(vteps: readonly Vtep[] = [PEER]) {
    const write = (fields: unknown, message: string) => void this.logged.push([message, fields]);
    this.scope = new Scope({
      clock: { nowMs: () => this.nowMs, epochMs: () => this.nowMs },
      log: { ...SILENT_LOG, info: write, warn: write },
      schedule: (atMs, run) => this.#schedule(atMs, run),
    });
    this.monitor = new PathMonitor(
      {
        scope: this.scope,
        random: this.#random,
        // The fast path's counts arrive once per second.
        sentDatagrams: (address) => (this.busy.has(address) ? Math.floor(this.nowMs / 1000) : 0),
        apply: (commands) => {
          for (const command of commands) this.#apply(command);
        },
      },
      { linkMtuBytes: 1500, ipv6: false },
    );
    this.monitor.useFastPath(true);
    this.monitor.follow(vteps);
  }

  get timers(): number {
    return this.#tasks.size;
  }

  get fastPath() {
    return this.monitor.reports()[0]?.fastPath;
  }

  /** Advances the time, and returns the number of probes to the fast path port from a socket. */
  run(ms: number): number {
    const endMs = this.nowMs + ms;
    this.probes = [];
    for (;;) {
      let next: Task | undefined;
      for (const task of this.#tasks) if (task.atMs < (next?.atMs ?? endMs)) next = task;
      if (next === undefined) break;
      this.#tasks.delete(next);
      this.nowMs = Math.max(this.nowMs, next.atMs);
      next.run();
    }
    this.nowMs = endMs;
    return this.probes.filter(({ route }) => route === 'socket').length;
  }

  #schedule(atMs: number, run: () => void): () => void {
    const task = { atMs, run };
    this.#tasks.add(task);
    return () => void this.#tasks.delete(task);
  }

  #apply(command: DataPlaneCommand): void {
    if (command.kind === 'setFastPathPort') {
      if (command.port === 0) this.ports.delete(command.address);
      else this.ports.set(command.address, command.port);
    }
    if (command.kind !== 'probe') return;
    const { to, nonce, sizeBytes, fastPath } = command;
    const route = fastPath?.via ?? 'ordinary';
    const bytes = sizeBytes + OUTER_IPV4_BYTES;
    this.probes.push({
      atMs: this.nowMs,
      to,
      route,
      bytes,
      ...(fastPath && { port: fastPath.port }),
    });
    if (this.cut.includes(route) || bytes > this.mtuBytes) return;
    if (this.faultyOffloads.includes(fastPath?.offload ?? '')) return;
    if (route === 'program' && this.isLost(fastPath?.sourcePort ?? 0, bytes)) return;
    if (this.#random.next() < this.lossRatio || this.#random.next() < this.lossRatio) return;
    const reply = { kind: 'probeReply', from: to, nonce, sizeBytes, rttUs: RTT_MS * 1000 } as const;
    this.#schedule(this.nowMs + RTT_MS, () => this.monitor.handleEvent(reply));
  }
}

/** Creates a simulation with one peer that has an open port and traffic. */
function busyWorld(peer = CURRENT_PEER): World {
  const world = new World([peer]);
  world.busy.add(PEER.address);
  world.run(5_000);
  return world;
}

test('a fast path port is probed at once, and used only after all fast probes are answered', (t) => {
  const world = new World();
  t.same([world.fastPath, world.ports.size], [{ state: 'probing', port: PORT }, 0]);
  world.run(10);
  t.same(
    world.probes.filter(({ port }) => port === PORT).map(({ route, bytes }) => [route, bytes]),
    [...Array.from({ length: 4 }, () => ['program', 1500]), ['socket', 52]],
  );
  t.same([world.fastPath, world.ports.get(PEER.address)], [{ state: 'open', port: PORT }, PORT]);
  t.end();
});

test('a peer that announces no fast path port gets no fast probes', (t) => {
  const { fastPathPort: _, ...older } = PEER;
  const world = new World([older]);
  world.busy.add(PEER.address);
  t.same([world.run(30_000), world.fastPath, world.ports.size], [0, { state: 'unsupported' }, 0]);
  t.end();
});

test('a node without a fast path port of its own uses no port of a peer', (t) => {
  const world = busyWorld();
  world.monitor.useFastPath(false);
  t.same([world.ports.size, world.run(30_000), world.fastPath], [0, 0, { state: 'off' }]);
  world.monitor.useFastPath(true);
  world.run(10);
  t.equal(world.ports.get(PEER.address), PORT);
  t.end();
});

test('a changed or withdrawn port is left at once, and the path keeps its MTU', (t) => {
  const world = new World();
  world.mtuBytes = 1400;
  world.run(60_000);
  world.monitor.follow([{ ...PEER, fastPathPort: 5000 }]);
  t.same([world.ports.size, world.monitor.reports()[0]?.mtuBytes], [0, 1400]);
  world.run(100);
  t.equal(world.ports.get(PEER.address), 5000);
  const { fastPathPort: _, ...withdrawn } = PEER;
  world.monitor.follow([withdrawn]);
  t.same([world.ports.size, world.fastPath], [0, { state: 'unsupported' }]);
  t.end();
});

for (const [blockedAt, cut] of [
  ['path', ['program', 'socket']],
  ['output', ['socket']],
  ['program', ['program']],
] as const) {
  test(`a port that loses the ${cut.join(' and ')} probes is left within 2 s, and used within 5 s of its repair`, (t) => {
    const world = busyWorld();
    world.cut = cut;
    world.run(2_000);
    t.same([world.fastPath, world.ports.size], [{ state: 'blocked', port: PORT, blockedAt }, 0]);
    world.run(60_000);
    t.match(world.monitor.reports(), [{ state: 'complete', mtuBytes: 1500, lossRatio: 0 }]);
    world.cut = [];
    world.run(5_000);
    t.same([world.fastPath, world.ports.size], [{ state: 'open', port: PORT }, 1]);
    const peer = { node: 'node0', address: '10.1.0.1', port: PORT };
    t.same(world.logged, [
      ['fast path port is blocked: using the userspace path', { ...peer, blockedAt }],
      ['fast path port is open again', peer],
    ]);
    t.end();
  });
}

for (const [fault, isLost] of [
  ['one of two paths drops the port', (port: number) => port % 2 === 0],
  ['one of four paths drops the port', (port: number) => port % 4 === 1],
  ['one of 16 paths drops the port', (port: number) => port >> 10 === 50],
  ['one path has a smaller MTU', (port: number, bytes: number) => port % 4 === 0 && bytes > 1400],
] as const) {
  test(`a port stays blocked while ${fault}`, (t) => {
    const world = busyWorld();
    world.isLost = isLost;
    world.run(30_000);
    const blocked = { state: 'blocked', port: PORT, blockedAt: 'some-paths' };
    t.same([world.fastPath, world.ports.size], [blocked, 0]);
    world.run(3_600_000);
    t.same([world.fastPath, world.logged.length], [blocked, 1], 'the port never opened meanwhile');
    world.isLost = () => false;
    world.run(5_000);
    t.same([world.fastPath, world.ports.size], [{ state: 'open', port: PORT }, 1]);
    t.end();
  });
}

for (const faulty of [['checksum', 'segmentation'], ['segmentation']] as const) {
  const [offload] = faulty;
  test(`a port stays blocked while the ${offload} offload fails`, (t) => {
    const world = busyWorld();
    world.faultyOffloads = faulty;
    world.run(2_000);
    const blocked = { state: 'blocked', port: PORT, blockedAt: 'program', offload };
    t.same([world.fastPath, world.ports.size], [blocked, 0]);
    world.run(600_000);
    t.same([world.fastPath, world.logged.length], [blocked, 1], 'the port never opened meanwhile');
    world.faultyOffloads = [];
    world.run(5_000);
    t.same([world.fastPath, world.ports.size], [{ state: 'open', port: PORT }, 1]);
    t.end();
  });
}

test('an older peer, which drops the probes of offloads, keeps its port', (t) => {
  const world = busyWorld(PEER);
  world.faultyOffloads = ['checksum', 'segmentation'];
  world.run(60_000);
  world.faultyOffloads = [];
  world.monitor.follow([CURRENT_PEER]);
  t.equal(world.ports.size, 1, 'an upgrade does not close the port');
  world.run(5_000);
  world.faultyOffloads = ['checksum', 'segmentation'];
  world.monitor.follow([PEER]);
  world.run(60_000);
  t.same([world.fastPath, world.logged], [{ state: 'open', port: PORT }, []], 'nor a rollback');
  t.end();
});

test('a port stays blocked if all source ports of a round took the faulty path', (t) => {
  const world = busyWorld();
  const faulty = new Set<number>();
  world.isLost = (port) => (faulty.size < 4 ? faulty.add(port) : faulty).has(port);
  world.run(60_000);
  t.match(world.logged, [[/is blocked/, { blockedAt: 'program' }]]);
  const blocked = { state: 'blocked', port: PORT, blockedAt: 'some-paths' };
  t.same([world.fastPath, world.logged.length], [blocked, 1], 'the port never opened meanwhile');
  t.end();
});

test('a port that was blocked while idle is left within 2 s of the first traffic', (t) => {
  const world = new World();
  world.run(100);
  world.cut = ['program', 'socket'];
  t.equal(world.run(60_000), 0, 'an idle peer with an open port gets no fast probes');
  world.busy.add(PEER.address);
  world.run(2_000);
  t.equal(world.fastPath?.state, 'blocked');
  t.end();
});

test('a blocked port is found and its repair is noticed without traffic', (t) => {
  const world = new World();
  world.cut = ['program', 'socket'];
  world.run(3_000);
  t.equal(world.fastPath?.state, 'blocked');
  world.cut = [];
  world.run(5_000);
  t.equal(world.fastPath?.state, 'open');
  t.end();
});

test('the port of a peer whose agent does not reply stays in use', (t) => {
  const world = busyWorld();
  world.cut = ['program', 'socket', 'ordinary'];
  world.run(60_000);
  t.same([world.fastPath?.state, world.ports.size, world.logged], ['open', 1, []]);
  t.end();
});

test('a new peer that ignores the first probes is probed again without traffic', (t) => {
  const world = new World();
  world.cut = ['program', 'socket', 'ordinary'];
  world.run(2_500);
  t.equal(world.fastPath?.state, 'probing');
  world.cut = [];
  world.run(1_000);
  t.equal(world.fastPath?.state, 'open');
  t.end();
});

test('a path MTU black hole does not count as a blocked port', (t) => {
  const world = new World();
  world.busy.add(PEER.address);
  for (const mtuBytes of [1400, 1300]) {
    world.mtuBytes = mtuBytes;
    world.run(60_000);
    t.same([world.fastPath?.state, world.logged], ['open', []]);
  }
  t.end();
});

test('a port stays open for an hour with 10 % loss in each direction', (t) => {
  const world = busyWorld();
  world.lossRatio = 0.1;
  t.ok(world.run(3_600_000) > 3_600, 'lost probes were repeated');
  t.same([world.fastPath?.state, world.logged], ['open', []]);
  t.end();
});

test('packet threads that have forgotten an open port get the port again', (t) => {
  const world = busyWorld();
  world.ports.clear();
  world.run(1_100);
  t.equal(world.ports.get(PEER.address), PORT);
  t.end();
});

test('the rate of fast probes is bounded with a thousand peers', (t) => {
  const vteps = Array.from({ length: 1000 }, (_, index) => vtep(index));
  const world = new World(vteps);
  t.same([world.run(6_000), world.ports.size], [1000, 1000]);
  t.equal(world.run(10_000), 0, 'idle peers');
  world.busy.add(vtep(500).address);
  t.equal(world.run(10_000), 10, 'one busy peer');
  for (const { address } of vteps) world.busy.add(address);
  t.ok(world.run(6_000) <= 1_200, 'at most 200 rounds per second');
  const probed = world.probes.filter(({ route }) => route === 'program').map(({ to }) => to);
  t.equal(new Set(probed).size, 1000, 'no peer is skipped');
  t.end();
});

for (const cut of [
  ['program', 'socket'],
  ['program', 'socket', 'ordinary'],
] as const) {
  test(`idle peers that lose the ${cut.join(', ')} probes take turns`, (t) => {
    const world = new World(Array.from({ length: 50 }, (_, index) => vtep(index)));
    world.cut = cut;
    world.run(30_000);
    t.equal(world.run(150_000), 50);
    const probed = world.probes.filter(({ route }) => route === 'program').map(({ to }) => to);
    t.equal(new Set(probed).size, 50);
    t.end();
  });
}

test('a closed monitor keeps no timers, and leaves the ports in use', (t) => {
  const world = busyWorld();
  void world.scope.close();
  world.monitor.useFastPath(false);
  t.same([world.run(10_000), world.timers, world.ports.size], [0, 0, 1]);
  t.end();
});
