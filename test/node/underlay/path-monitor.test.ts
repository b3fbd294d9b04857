import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { parseIpv4 } from '../../../src/core/net/address.ts';
import { formatIp, type Ip, parseIpv6 } from '../../../src/core/net/ip.ts';
import { Scope } from '../../../src/core/scope.ts';
import type { DataPlaneCommand } from '../../../src/dataplane/commands.ts';
import { PathMonitor, type Vtep } from '../../../src/node/underlay/path-monitor.ts';

const LINK_MTU = 1500;
const OUTER_IPV4_BYTES = 28;
const RTT_MS = 2;

interface Task {
  readonly atMs: number;
  readonly run: () => void;
}

/**
 * Path monitor in virtual time. A probe gets a reply if its size fits the path's entry in
 * `carries`.
 */
class World {
  readonly scope: Scope;
  readonly monitor: PathMonitor;
  nowMs = 1_000;
  /** Actual path MTU of each VTEP. A VTEP without an entry never replies. */
  readonly carries = new Map<Ip, number>();
  /** Path MTUs last sent to the packet thread, keyed by VTEP address. */
  readonly mtus = new Map<string, number>();
  readonly probes: { readonly atMs: number; readonly to: string; readonly bytes: number }[] = [];
  /** VTEPs that receive continuous traffic. */
  readonly busy = new Set<Ip>();
  /** Number of timers and probe replies that have woken the monitor. */
  wakeUps = 0;
  #tasks: Task[] = [];

  constructor() {
    let serial = 0;
    this.scope = new Scope({
      clock: { nowMs: () => this.nowMs, epochMs: () => this.nowMs },
      log: SILENT_LOG,
      schedule: (atMs, run) => this.#schedule(atMs, run),
    });
    this.monitor = new PathMonitor(
      {
        scope: this.scope,
        random: {
          next: () => 0.5,
          bytes: (length) => {
            serial += 1;
            return Uint8Array.from({ length }, (_, at) => (serial >>> (8 * (at % 4))) & 0xff);
          },
        },
        sentDatagrams: (address) => (this.busy.has(address) ? this.nowMs : 0),
        apply: (commands) => {
          for (const command of commands) this.#apply(command);
        },
      },
      { linkMtuBytes: LINK_MTU, ipv6: false },
    );
  }

  /** Number of pending timers. */
  get timers(): number {
    return this.#tasks.length;
  }

  run(ms: number): void {
    const endMs = this.nowMs + ms;
    for (;;) {
      const next = this.#tasks.toSorted((a, b) => a.atMs - b.atMs)[0];
      if (next === undefined || next.atMs > endMs) break;
      this.#tasks = this.#tasks.filter((task) => task !== next);
      this.nowMs = Math.max(this.nowMs, next.atMs);
      this.wakeUps += 1;
      next.run();
    }
    this.nowMs = endMs;
  }

  #schedule(atMs: number, run: () => void): () => void {
    const task = { atMs, run };
    this.#tasks.push(task);
    return () => {
      this.#tasks = this.#tasks.filter((other) => other !== task);
    };
  }

  #apply(command: DataPlaneCommand): void {
    if (command.kind === 'setPathMtu') {
      this.mtus.set(formatIp(command.address), command.mtuBytes);
    } else if (command.kind === 'probe') {
      const { to, nonce, sizeBytes } = command;
      const bytes = sizeBytes + OUTER_IPV4_BYTES;
      this.probes.push({ atMs: this.nowMs, to: formatIp(to), bytes });
      if (bytes > (this.carries.get(to) ?? 0)) return;
      const reply = { kind: 'probeReply', from: to, nonce, sizeBytes } as const;
      this.#schedule(this.nowMs + RTT_MS, () =>
        this.monitor.handleEvent({ ...reply, rttUs: RTT_MS * 1000 }),
      );
    } else {
      throw new Error(`Unexpected command ${command.kind}`);
    }
  }
}

function vtep(last: number): Vtep {
  return { node: `node${last}`, address: parseIpv4(`192.0.2.${last}`), port: 4789 };
}

test("PathMonitor sends each peer's path MTU to the data plane", (t) => {
  const world = new World();
  const [wide, narrow, mute] = [vtep(1), vtep(2), vtep(3)] as const;
  world.carries.set(wide.address, 1500).set(narrow.address, 1400);
  world.monitor.follow([wide, narrow, mute]);
  t.same([...world.mtus.values()], [1500, 1500, 1500], 'the link MTU is assumed at first');
  world.run(60_000);
  t.same(
    world.monitor.reports().map(({ state, mtuBytes, lossRatio }) => [state, mtuBytes, lossRatio]),
    [
      ['complete', 1500, 0],
      ['complete', 1400, 0],
      ['unanswered', 1500, 1],
    ],
  );
  t.same(Object.fromEntries(world.mtus), {
    '192.0.2.1': 1500,
    '192.0.2.2': 1400,
    '192.0.2.3': 1500,
  });
  const [report] = world.monitor.reports();
  t.match(report, { ...wide, roundTrips: { smoothedUs: 2000, minUs: 2000, lastUs: 2000 } });
  t.equal(world.monitor.reports()[2]?.roundTrips, undefined);
  t.end();
});

test('PathMonitor tracks peers that join, leave and return', (t) => {
  const world = new World();
  world.carries.set(vtep(1).address, 1400);
  world.monitor.follow([vtep(1)]);
  world.run(60_000);
  world.monitor.follow([vtep(1), vtep(2)]);
  t.equal(world.monitor.reports()[0]?.mtuBytes, 1400, 'a known path keeps its MTU');
  world.monitor.follow([{ ...vtep(1), port: 4790 }]);
  t.equal(world.monitor.reports()[0]?.state, 'unanswered', 'a different port counts as a new VTEP');
  t.equal(world.mtus.get('192.0.2.1'), 1500, 'the new VTEP starts with the link MTU');
  world.monitor.follow([]);
  world.probes.length = 0;
  world.run(60_000);
  t.equal(world.probes.length, 0);
  t.equal(world.timers, 0);
  t.end();
});

test("PathMonitor lowers a path's MTU immediately when the kernel reports a limit", (t) => {
  const world = new World();
  world.carries.set(vtep(1).address, 1500);
  world.monitor.follow([vtep(1)]);
  world.run(1_000);
  world.monitor.handleEvent({ kind: 'pathTooBig', to: vtep(1).address, limitBytes: 1380 });
  t.equal(world.mtus.get('192.0.2.1'), 1380);
  world.monitor.handleEvent({ kind: 'pathTooBig', to: parseIpv6('fd00::9'), limitBytes: 1380 });
  t.equal(world.monitor.reports().length, 1, 'events for unknown VTEPs are ignored');
  t.end();
});

test("PathMonitor's probes to a thousand peers are rate-limited", (t) => {
  const world = new World();
  const vteps = Array.from({ length: 1000 }, (_, index) => ({
    node: `node${index}`,
    address: parseIpv4('192.0.2.0') + index,
    port: 4789,
  }));
  for (const { address } of vteps) world.carries.set(address, 1500);
  world.monitor.follow(vteps);
  world.run(10_000);
  t.ok(world.monitor.reports().every(({ state }) => state === 'complete'));
  const perSecond = Map.groupBy(world.probes, ({ atMs }) => Math.floor(atMs / 1000));
  const busiest = Math.max(...[...perSecond.values()].map((probes) => probes.length));
  t.ok(busiest <= 1600, `${busiest} probes in the busiest second`);
  world.probes.length = 0;
  for (const { address } of vteps) world.busy.add(address);
  world.run(60_000);
  t.ok(world.probes.length / 60 < 300, `${world.probes.length / 60} probes a second from then on`);
  t.end();
});

test('a closed PathMonitor sends no probes and keeps no timers', (t) => {
  const world = new World();
  world.monitor.follow([vtep(1)]);
  void world.scope.close();
  world.probes.length = 0;
  world.run(60_000);
  world.monitor.follow([vtep(2)]);
  t.equal(world.probes.length, 0);
  t.equal(world.timers, 0);
  t.end();
});

/** Creates a simulation in which the paths to `count` peers are already confirmed. */
function settledWorld(count: number): World {
  const world = new World();
  const vteps = Array.from({ length: count }, (_, index) => vtep(index + 1));
  for (const { address } of vteps) world.carries.set(address, 1500);
  world.monitor.follow(vteps);
  world.run(30_000);
  world.probes.length = 0;
  world.wakeUps = 0;
  return world;
}

test('idle underlay paths are probed at the same total rate for any number of peers, and no path is skipped', (t) => {
  for (const count of [2, 59, 200]) {
    const world = settledWorld(count);
    world.run(900_000);
    t.same([world.probes.length, world.wakeUps], [480, 720], `${count} peers`);
    t.equal(new Set(world.probes.map(({ to }) => to)).size, count);
  }
  t.end();
});

test('an underlay path that carries traffic is probed without waiting for idle paths', (t) => {
  const world = settledWorld(200);
  const { address } = vtep(150);
  world.carries.set(address, 1400);
  world.busy.add(address);
  world.run(5_000);
  t.ok((world.mtus.get('192.0.2.150') ?? 1500) <= 1400, 'an earlier black hole is found');
  world.run(60_000);
  world.carries.set(address, 1300);
  world.run(10_000);
  t.ok((world.mtus.get('192.0.2.150') ?? 1500) <= 1300, 'a later black hole is found');
  t.end();
});

test('an idle underlay path that breaks is reported as lossy', (t) => {
  const world = settledWorld(59);
  world.carries.delete(vtep(1).address);
  world.run(240_000);
  const lossy = world.monitor.reports().filter(({ lossRatio }) => lossRatio !== 0);
  t.same(
    lossy.map(({ node, state }) => [node, state]),
    [['node1', 'unanswered']],
  );
  t.end();
});

test('a node that replaces another node at the same address gets fresh path statistics', (t) => {
  const world = settledWorld(1);
  world.carries.clear();
  world.run(30_000);
  world.carries.set(vtep(1).address, 1500);
  const successor = { ...vtep(1), node: 'successor' };
  for (const vteps of [[vtep(1), successor], [successor]]) {
    world.monitor.follow(vteps);
    world.run(1_000);
    t.same(
      world.monitor.reports().map(({ node, lossRatio }) => [node, lossRatio]),
      [['successor', 0]],
    );
  }
  t.end();
});
