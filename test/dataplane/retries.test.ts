import { test } from 'tap';
import { GATEWAY_MAC, parseIpv4 } from '../../src/core/net/address.ts';
import { PROTO_UDP, TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../src/core/net/packet.ts';
import { Counters } from '../../src/dataplane/counters.ts';
import { TableChanges } from '../../src/dataplane/fast-path/bpf/table-changes.ts';
import type { HoldEvent, UnservedSyn } from '../../src/dataplane/held-syns.ts';
import { SearchData } from '../../src/dataplane/search-data.ts';
import { RETRY_QUEUE_BYTES, ThreadRetries } from '../../src/dataplane/thread-retries.ts';
import { VNET_HEADER_BYTES } from '../../src/io/linux/tap.ts';
import type { MeshBackend } from '../../src/routing-mesh/service-table.ts';
import type { Release } from '../../src/routing-mesh/verdict.ts';
import { flowsOf, sweep } from '../routing-mesh/meshes.ts';
import { wrongChecksums } from '../routing-mesh/packets.ts';
import { ethernetFrame, type FrameSpec, parsedAt } from './frames.ts';
import { refusing, TestTracking } from './test-tracking.ts';
import {
  BLUE,
  FAMILIES,
  type Family,
  frameIn,
  GATEWAY,
  NOW_MS,
  namesOf,
  toIpv6,
  World,
} from './world.ts';

const VIP = '240.0.1.200';
const SERVICE = `${VIP}:80`;
const ALICE = '240.0.1.11:40000';
const BOB = '240.0.1.12';
const REMOTE = '240.0.1.13';
const SEQUENCE = 0xffff_ffff;
/** Options of Linux: MSS, SACK, timestamp, padding and window scale. */
const OPTIONS = Uint8Array.from(Buffer.from('020405820402080afedcba980000000001030307', 'hex'));
const ECN_SETUP = 0xc0;
const SYN = {
  tcpFlags: TCP_SYN | ECN_SETUP,
  sequence: SEQUENCE,
  acknowledgment: 0,
  tcpOptions: OPTIONS,
};
const SYN_ACK = { tcpFlags: TCP_SYN | TCP_ACK, acknowledgment: 0 };
const REFUSAL = { tcpFlags: TCP_RST | TCP_ACK, acknowledgment: 0 };
const ACK = { tcpFlags: TCP_ACK, sequence: 700, acknowledgment: 900 };
const KEEPALIVE = { ...ACK, sequence: 699, acknowledgment: (900 - 2 ** 20) >>> 0 };
const DATA = { ...ACK, payload: new Uint8Array(9) };
/** Timestamps between padding, at their place among the options of a SYN. */
const TIMESTAMPS = Uint8Array.from(Buffer.from('010101010101080afedcba981234567801010101', 'hex'));
const STRANGER = { tcpFlags: TCP_RST, sequence: 900 };
const QUEUE = 2048;

type Extra = Omit<FrameSpec, 'from' | 'to'>;

/** A packet thread without I/O. Alice is the client of a service with the tasks bob and remote. */
class Thread {
  readonly world = new World(new DataView(new ArrayBuffer(QUEUE + RETRY_QUEUE_BYTES)));
  readonly tracking: TestTracking;
  readonly events: HoldEvent[] = [];
  readonly retries: ThreadRetries;
  readonly searchData = new SearchData(this.world);
  readonly #family: Family;
  /** Backend that got the last packet. */
  backend = '';
  /** Source port that the backend saw. */
  port = 40_000;
  nowMs = NOW_MS;

  constructor(family: Family, states: readonly MeshBackend['state'][], holdMs = 0) {
    const { view, vswitch } = this.world;
    const post = (event: HoldEvent): void => void this.events.push(event);
    this.retries = new ThreadRetries({
      view,
      queue: QUEUE,
      vswitch,
      counters: new Counters(),
      post,
    });
    this.tracking = new TestTracking(this.world, this.retries);
    this.#family = family;
    this.tracking.thread.serve(NOW_MS);
    this.setService(states, holdMs);
  }

  setService(states: readonly MeshBackend['state'][], holdMs: number, vip = VIP): void {
    const ip = (text: string) => (this.#family === 4 ? parseIpv4(text) : toIpv6(parseIpv4(text)));
    const backends = states.map((state, index) => {
      const id = [BOB, REMOTE][index] ?? '';
      return { id, address: ip(id), scope: BLUE, weight: 1, state };
    });
    const names = { serviceId: vip, vip: ip(vip), gateway: ip(GATEWAY) };
    this.world.mesh.setService({ ...names, scope: BLUE, backends, balancing: { holdMs } });
  }

  /** Changes the backend that got the last packet. */
  replaceBackend(change: (backend: MeshBackend) => MeshBackend[]): void {
    const { mesh } = this.world;
    for (const service of [...mesh.services()]) {
      const backends = service.backends.flatMap((one) =>
        one.id === this.backend ? change(one) : one,
      );
      mesh.setService({ ...service, backends });
    }
  }

  /** Removes the backend that got the last packet, with its endpoint. */
  loseBackend(): void {
    const names = namesOf(this.backend === BOB ? 'bob' : 'remote');
    const changes = new TableChanges();
    this.replaceBackend(() => []);
    this.world.vswitch.networks.get(BLUE)?.delete(names.address);
    changes.departed.add(BLUE, names);
    this.tracking.thread.follow(changes, this.nowMs);
  }

  frame(extra: Extra, from = ALICE, to = SERVICE): Uint8Array {
    return ethernetFrame(frameIn(this.#family, { from, to, toMac: GATEWAY_MAC, ...extra }));
  }

  /** Sends a frame of the client. Returns `forwarded`, or else the decision. */
  send(frame: Uint8Array, release: Release = 'none'): string {
    this.world.mesh.path.release = release;
    const decision = this.#pass('alice', frame);
    this.world.mesh.path.release = 'none';
    this.searchData.observe(this.world.ports.alice, this.nowMs);
    if (!/^(port bob|vtep)/.test(decision)) return decision;
    this.backend = decision.startsWith('port') ? BOB : REMOTE;
    this.port = this.world.vswitch.packet.sourcePort;
    return 'forwarded';
  }

  /** Sends a segment of the last backend. */
  answer(extra: Extra): string {
    const to = ALICE.replace(/\d+$/, `${this.port}`);
    const spec = frameIn(this.#family, { from: `${this.backend}:80`, to, ...extra });
    return this.#pass(this.backend === BOB ? 'bob' : BLUE, ethernetFrame(spec));
  }

  /** Takes the queued segment. */
  repeated(): Uint8Array {
    const { start, bytes } = this.world;
    return bytes.slice(start, start + this.retries.take(start));
  }

  /** Lets the guessed backend refuse a search, and the next one answer it. */
  findAtNextBackend(): void {
    this.answer(STRANGER);
    while (!this.retries.isEmpty) this.send(this.repeated());
    this.answer({ tcpFlags: TCP_ACK });
  }

  /** Takes the data that finished searches release after a time. */
  resent(afterMs = 10): Uint8Array[] {
    const frames: Uint8Array[] = [];
    this.nowMs += afterMs;
    this.searchData.release(this.nowMs, ({ bytes }) => frames.push(bytes.slice(VNET_HEADER_BYTES)));
    return frames;
  }

  /** Takes the only event, which must be a SYN. */
  held(): UnservedSyn {
    const [event, ...others] = this.events.splice(0);
    if (event?.kind !== 'syn' || others.length > 0) throw new Error('Expected one held SYN');
    return event;
  }

  /** Returns the states of the clients' flows. */
  states(): string[] {
    const flows = flowsOf(this.world.mesh, this.nowMs);
    return flows.filter(({ kind }) => kind === 'forward').map(({ state }) => state);
  }

  #pass(sender: 'alice' | 'bob' | typeof BLUE, frame: Uint8Array): string {
    const { bytes, start, vswitch, ports } = this.world;
    const network = vswitch.networks.get(BLUE);
    bytes.set(frame, start);
    if (sender !== BLUE) vswitch.fromPort(ports[sender], start, frame.length, false, this.nowMs);
    else if (network !== undefined)
      vswitch.fromVtep(network, start, frame.length, false, this.nowMs);
    return this.world.describe(vswitch.decision).replace(/: .*/, '');
  }
}

/** Returns a frame's TCP header without the checksum. Throws if a checksum is wrong. */
function tcpOf(frame: Uint8Array): Buffer {
  const view = new DataView(frame.slice().buffer);
  if (wrongChecksums(view).length > 0) throw new Error('The segment is damaged');
  const { l4Start, l4HeaderBytes } = parsedAt(view, 0, frame.length);
  return Buffer.from(frame.slice(l4Start, l4Start + l4HeaderBytes)).fill(0, 16, 18);
}

for (const family of FAMILIES) {
  test(`IPv${family}: a refused SYN goes to the next backend`, async (t) => {
    const thread = new Thread(family, ['active', 'active']);
    thread.send(thread.frame(SYN));
    const first = thread.backend;
    t.equal(thread.answer(REFUSAL), 'keep');
    t.equal(thread.answer(REFUSAL), 'keep', 'a duplicate stays hidden too');
    const syn = thread.repeated();
    t.ok(thread.retries.isEmpty, 'and repeats nothing');
    t.same(tcpOf(syn), tcpOf(thread.frame(SYN)), 'the SYN keeps its numbers, flags and options');
    t.equal(thread.send(syn), 'forwarded');
    t.not(thread.backend, first);
    t.equal(thread.answer(SYN_ACK), 'port alice');
    t.same(thread.tracking.lines(), [
      `end port-closed ${ALICE}>${first}:80 via ${VIP}`,
      `open ${ALICE}>${thread.backend}:80 via ${VIP}`,
    ]);
    t.equal(thread.answer(REFUSAL), 'port alice', 'a later reset reaches the client');
  });

  test(`IPv${family}: a SYN leaves a backend that stops listening after a lost SYN-ACK`, async (t) => {
    const thread = new Thread(family, ['active', 'active']);
    const refusal = { ...REFUSAL, sequence: 0 };
    const loseAnswer = (stamp: number) => {
      const syn = thread.frame({ ...SYN, tcpOptions: OPTIONS.with(11, stamp) });
      thread.answer(SYN_ACK);
      thread.nowMs += 2_000;
      thread.send(syn);
      return syn;
    };
    thread.send(thread.frame(SYN));
    const first = thread.backend;
    thread.answer(SYN_ACK);
    const retransmission = loseAnswer(1);
    t.equal(thread.backend, first);
    t.notMatch(thread.answer(refusal), /alice/);
    const repeated = thread.repeated();
    t.same(tcpOf(repeated), tcpOf(retransmission));
    t.equal(thread.send(repeated), 'forwarded');
    t.not(thread.backend, first);
    loseAnswer(2);
    t.equal(thread.answer(refusal), 'port alice', 'the last backend refuses for all');
    t.ok(thread.retries.isEmpty);
  });

  test(`IPv${family}: a SYN leaves a backend that falls silent after a lost SYN-ACK`, async (t) => {
    const drain = (one: MeshBackend): MeshBackend[] => [{ ...one, state: 'draining' }];
    const cases: [string, MeshBackend['state'][], (thread: Thread) => unknown, boolean][] = [
      ['a silent backend', ['active', 'active'], () => {}, true],
      ['the only backend', ['active'], () => {}, false],
      ['a SYN-ACK on its way', ['active', 'active'], (one) => one.answer(SYN_ACK), false],
    ];
    for (const [name, states, before, moves] of cases) {
      const thread = new Thread(family, states);
      thread.send(thread.frame(SYN));
      const first = thread.backend;
      thread.answer(SYN_ACK);
      thread.replaceBackend(drain);
      thread.nowMs += 8_000;
      before(thread);
      thread.send(thread.frame(SYN));
      t.equal(thread.backend !== first, moves, name);
      t.equal(thread.answer(SYN_ACK), 'port alice', name);
    }
  });

  test(`IPv${family}: other resets during a handshake reach the client`, async (t) => {
    for (const [isRepeated, sequence, acknowledgment] of [
      [false, 0, 0],
      [true, 900, 0],
      [true, 0, 700],
    ] as const) {
      const thread = new Thread(family, ['active', 'active']);
      thread.send(thread.frame(SYN));
      thread.answer(SYN_ACK);
      thread.nowMs += 2_000;
      if (isRepeated) thread.send(thread.frame(SYN));
      t.equal(thread.answer({ ...REFUSAL, sequence, acknowledgment }), 'port alice');
    }
  });

  test(`IPv${family}: a SYN leaves a backend that ends without an answer`, async (t) => {
    for (const waitedMs of [0, 15_000]) {
      const thread = new Thread(family, ['active', 'active']);
      thread.send(thread.frame(SYN));
      const first = thread.backend;
      thread.nowMs += waitedMs;
      sweep(thread.world.mesh, thread.nowMs);
      // The last packet needed a keepalive, which must not change the SYN.
      thread.world.vswitch.verdict.followUp = 'confirm';
      thread.loseBackend();
      const syn = thread.repeated();
      t.same(tcpOf(syn), tcpOf(thread.frame(SYN)));
      t.equal(thread.send(syn), 'forwarded');
      t.not(thread.backend, first);
      t.equal(thread.answer(SYN_ACK), 'port alice');
      thread.loseBackend();
      t.ok(thread.retries.isEmpty, 'an answered SYN is not repeated');
    }
  });

  test(`IPv${family}: a SYN leaves a silent backend without a retransmission`, async (t) => {
    const thread = new Thread(family, ['active', 'active']);
    /** Sends the client's SYN, and returns the seconds after which it moves. */
    const movesAfter = (event?: () => void) => {
      thread.send(thread.frame(SYN));
      event?.();
      return Array.from({ length: 16 }, (_, index) => index + 1).filter(() => {
        thread.nowMs += 1_000;
        thread.tracking.thread.sweep(thread.nowMs);
        if (thread.retries.isEmpty) return false;
        const [syn, silent] = [thread.repeated(), thread.backend];
        t.same(tcpOf(syn), tcpOf(thread.frame(SYN)));
        thread.send(syn);
        if (thread.nowMs === NOW_MS + 2_000) t.not(thread.backend, silent);
        return true;
      });
    };
    t.same(movesAfter(), [2, 4, 6]);
    t.same(movesAfter(), [2, 4], 'and again after the client’s retransmission');
    const suspect = () => thread.replaceBackend((one) => [{ ...one, state: 'draining' }]);
    t.same(movesAfter(suspect), [2], 'the only eligible backend keeps it');
    thread.setService(['active', 'active'], 0);
    const answer = () => t.equal(thread.answer(SYN_ACK), 'port alice');
    t.same(movesAfter(answer), []);
  });

  test(`IPv${family}: a mid-stream segment finds its backend, even a draining one`, async (t) => {
    for (const states of [
      ['active', 'draining'],
      ['draining', 'draining'],
    ] as const) {
      const thread = new Thread(family, states);
      t.equal(thread.send(thread.frame({ ...DATA, tcpOptions: TIMESTAMPS })), 'forwarded');
      t.equal(thread.answer(STRANGER), 'keep');
      // The ACK can complete a handshake, and the keepalive gets an answer.
      for (const segment of [ACK, KEEPALIVE]) {
        const probe = thread.repeated();
        t.same(tcpOf(probe), tcpOf(thread.frame({ ...segment, tcpOptions: TIMESTAMPS })));
        thread.send(probe);
        t.equal(thread.backend, REMOTE);
      }
      t.ok(thread.retries.isEmpty);
      t.equal(thread.answer({ tcpFlags: TCP_ACK }), 'port alice');
      thread.send(thread.frame(DATA));
      t.equal(thread.backend, REMOTE);
    }
  });

  test(`IPv${family}: the backend that a search finds gets the data that it missed`, async (t) => {
    const thread = new Thread(family, ['active', 'draining']);
    const frames = [DATA, { ...DATA, sequence: 709 }].map((segment) => thread.frame(segment));
    for (const frame of [thread.frame(ACK), ...frames]) thread.send(frame);
    thread.send(thread.repeated());
    t.same(thread.resent(), [], 'not during the search');
    thread.findAtNextBackend();
    t.same(thread.resent(), frames);
    for (const frame of frames) t.same([thread.send(frame), thread.backend], ['forwarded', REMOTE]);
    t.ok(thread.searchData.isEmpty);
  });

  test(`IPv${family}: a held SYN is forwarded when a backend arrives`, async (t) => {
    const thread = new Thread(family, [], 5_000);
    t.equal(thread.send(thread.frame(SYN)), 'keep');
    const { frame, client, ...rest } = thread.held();
    t.has(rest, { serviceId: VIP, holdMs: 5_000, isRefused: false, portId: 1 });
    t.same(thread.tracking.lines(), [], 'the flow is not refused');
    thread.setService(['active'], 5_000);
    t.equal(thread.send(frame, 'try'), 'forwarded');
    t.equal(thread.answer(REFUSAL), 'keep', 'the only backend does not listen yet');
    t.equal(thread.send(thread.repeated()), 'keep');
    t.has(thread.held(), { client, isRefused: true });
    t.equal(thread.send(frame, 'try'), 'forwarded');
    t.equal(thread.answer(SYN_ACK), 'port alice');
    t.same(thread.events, [{ kind: 'accepted', client }]);
  });
}

for (const end of [TCP_FIN | TCP_ACK, TCP_RST]) {
  test(`a copy of a SYN does not open its connection again after flags ${end}`, async (t) => {
    const afterEnd = (sequence: number, waitMs: number) => {
      const thread = new Thread(4, ['active']);
      thread.send(thread.frame(SYN));
      for (let copy = 0; copy < 2; copy++) thread.answer({ ...SYN_ACK, sequence: 899 });
      thread.send(thread.frame(ACK));
      thread.send(thread.frame({ ...ACK, tcpFlags: end }));
      thread.answer({ tcpFlags: end });
      thread.nowMs += waitMs;
      return thread.send(thread.frame({ ...SYN, sequence }));
    };
    t.equal(afterEnd(SEQUENCE, 9_000), 'drop stale-syn');
    t.equal(afterEnd(5, 0), 'forwarded', 'a new one passes');
    t.equal(afterEnd(SEQUENCE, 11_000), 'forwarded', 'a client with a fixed number passes later');
  });
}

test('a SYN passes again if its client has missed the answer and the reset', async (t) => {
  const thread = new Thread(4, ['active']);
  thread.send(thread.frame(SYN));
  thread.answer(SYN_ACK);
  thread.answer({ tcpFlags: TCP_RST });
  t.equal(thread.send(thread.frame(SYN)), 'forwarded');
});

test('a backend that leaves while it refuses does not count as the last one', async (t) => {
  const departures: Record<string, (backend: MeshBackend) => MeshBackend[]> = {
    removed: () => [],
    draining: (backend) => [{ ...backend, state: 'draining' }],
    'not listening': (backend) => [{ ...backend, closedPorts: [[80, 80]] }],
  };
  for (const [name, depart] of Object.entries(departures)) {
    for (const moment of ['before', 'after']) {
      const thread = new Thread(4, ['active', 'active']);
      thread.send(thread.frame(SYN));
      const first = thread.backend;
      if (moment === 'before') thread.replaceBackend(depart);
      t.equal(thread.answer(REFUSAL), 'keep', `${name} ${moment} its reset`);
      if (moment === 'after') thread.replaceBackend(depart);
      t.equal(thread.send(thread.repeated()), 'forwarded');
      t.not(thread.backend, first);
      t.equal(thread.answer(REFUSAL), 'port alice', 'the remaining backend is the last one');
    }
  }
});

test('a SYN reaches the successor of the last backend that refuses it', async (t) => {
  const thread = new Thread(4, ['active', 'draining']);
  thread.send(thread.frame(SYN));
  thread.setService(['draining', 'active'], 0);
  t.equal(thread.answer(REFUSAL), 'keep');
  thread.send(thread.repeated());
  t.equal(thread.backend, REMOTE);
});

test('a search goes on if the asked backend is removed before its reset', async (t) => {
  const thread = new Thread(4, ['active', 'draining']);
  thread.send(thread.frame(DATA));
  thread.replaceBackend(() => []);
  t.equal(thread.answer(STRANGER), 'keep');
  thread.send(thread.repeated());
  t.equal(thread.backend, REMOTE);
});

test('the client gets the reset of the last backend', async (t) => {
  for (const [segment, reset] of [
    [SYN, REFUSAL],
    [DATA, STRANGER],
  ] as const) {
    const thread = new Thread(4, ['active', 'active']);
    thread.send(thread.frame(segment));
    thread.answer(reset);
    while (!thread.retries.isEmpty) thread.send(thread.repeated());
    t.equal(thread.answer(reset), 'port alice');
    t.ok(thread.retries.isEmpty);
  }
});

test('a search without its probe leaves no established flow, and continues', async (t) => {
  const thread = new Thread(4, ['active', 'draining']);
  thread.send(thread.frame(DATA));
  t.same([thread.answer(STRANGER), thread.answer(STRANGER)], ['keep', 'keep']);
  t.same(thread.states(), ['closing'], 'a flood of stray segments must not stay for days');
  thread.send(thread.frame(DATA));
  thread.answer({ tcpFlags: TCP_ACK });
  t.same([thread.backend, thread.states()], [REMOTE, ['established']]);
});

test('a search repeats no data after a right guess, a failure, a reset or a pause', async (t) => {
  const resentAfter = (waitMs: number, ...steps: ((thread: Thread) => unknown)[]) => {
    const thread = new Thread(4, ['active', 'draining']);
    thread.send(thread.frame(DATA));
    for (const step of steps) step(thread);
    const frames = [...thread.resent(waitMs), ...thread.resent(4_000)];
    t.ok(thread.searchData.isEmpty);
    return frames.length;
  };
  const find = (thread: Thread) => thread.findAtNextBackend();
  const accept = (thread: Thread) => thread.answer({ tcpFlags: TCP_ACK });
  const reset = (thread: Thread) => thread.answer(STRANGER);
  t.equal(resentAfter(2_000, find), 1);
  t.equal(resentAfter(10, accept), 0);
  t.equal(resentAfter(10, reset), 0);
  t.equal(resentAfter(10, find, reset), 0);
  t.equal(resentAfter(4_000, find), 0, 'the client may have moved again');
});

test('a search keeps a bounded number and size of segments, also the second time', async (t) => {
  const thread = new Thread(4, ['active', 'draining']);
  const keptOf = (bytes: number) => {
    const frame = thread.frame({ ...ACK, payload: new Uint8Array(bytes) });
    thread.nowMs += 10_000;
    for (let count = 0; count < 2_000; count++) thread.send(frame);
    thread.findAtNextBackend();
    const { length } = thread.resent();
    thread.world.mesh.path.removeFlow();
    return length;
  };
  t.equal(keptOf(1), 1_024);
  t.equal(keptOf(1_200), Math.floor(2 ** 20 / (VNET_HEADER_BYTES + 54 + 1_200)));
});

test('a bare ACK makes a connection only if the backend answers a keepalive', async (t) => {
  for (const [answer, state] of [
    [{ tcpFlags: TCP_ACK }, 'established'],
    [STRANGER, 'closing'],
  ] as const) {
    const thread = new Thread(4, ['active']);
    t.equal(thread.send(thread.frame(ACK)), 'forwarded');
    const probe = thread.repeated();
    t.same(tcpOf(probe), tcpOf(thread.frame(KEEPALIVE)));
    t.equal(thread.send(probe), 'forwarded');
    t.ok(thread.retries.isEmpty, 'the keepalive causes no further one');
    t.same(thread.states(), ['syn-sent'], 'the last ACK of a closed connection looks the same');
    thread.answer(answer);
    t.same(thread.states(), [state]);
  }
});

test('a keepalive does not move a search on, in any order of the threads', async (t) => {
  const thread = new Thread(4, ['active', 'draining']);
  const refusal = { ...STRANGER, sequence: KEEPALIVE.acknowledgment };
  thread.send(thread.frame(ACK));
  const keepalive = thread.repeated();
  thread.answer(STRANGER);
  const ack = thread.repeated();
  thread.send(keepalive);
  t.same([thread.backend, thread.answer(refusal), thread.retries.isEmpty], [BOB, 'keep', true]);
  thread.send(ack);
  t.same([thread.backend, thread.answer(refusal)], [REMOTE, 'keep'], 'it has overtaken the ACK');
  thread.answer({ tcpFlags: TCP_ACK });
  t.same(thread.states(), ['established']);
});

test('another connection with the same ports confirms no guess', async (t) => {
  const own = { tcpFlags: TCP_ACK, sequence: 900, acknowledgment: 709 };
  for (const other of [{ sequence: 2 ** 30 }, { acknowledgment: 2 ** 31 }]) {
    const thread = new Thread(4, ['active', 'draining']);
    thread.send(thread.frame(DATA));
    t.equal(thread.answer({ ...own, ...other }), 'keep');
    while (!thread.retries.isEmpty) thread.send(thread.repeated());
    t.equal(thread.backend, REMOTE, 'the search goes on');
    t.equal(thread.answer({ ...own, ...other }), 'keep');
    t.equal(thread.send(thread.repeated()), 'reset', 'and ends, so the client repeats nothing');
    t.same([thread.states(), thread.retries.isEmpty], [[], true]);
  }
});

test('a search whose answer is lost asks once more, unless the client has', async (t) => {
  const probesAfter = (sent: Extra[], sweepsMs: number[], answer?: Extra) => {
    const thread = new Thread(4, ['active']);
    for (const segment of sent) thread.send(thread.frame(segment));
    while (!thread.retries.isEmpty) thread.send(thread.repeated());
    if (answer) thread.answer(answer);
    return sweepsMs.filter((ms) => {
      thread.nowMs = NOW_MS + ms;
      thread.tracking.thread.sweep(thread.nowMs);
      if (thread.retries.isEmpty) return false;
      const probe = thread.repeated();
      t.same(tcpOf(probe), tcpOf(thread.frame(KEEPALIVE)));
      return thread.send(probe) === 'forwarded';
    });
  };
  t.same(probesAfter([DATA], [200, 1_200, 2_200, 3_200]), [1_200]);
  t.same(probesAfter([DATA], [8_000]), [], 'during a pause, the client may have moved');
  for (const sent of [[DATA, DATA], [ACK], [SYN]]) t.same(probesAfter(sent, [1_000]), []);
  for (const answer of [{ tcpFlags: TCP_ACK }, STRANGER]) {
    t.same(probesAfter([DATA], [1_000], answer), []);
  }
});

test('a guess stays off the fast path until its backend answers', async (t) => {
  const thread = new Thread(4, ['active']);
  const isSettled = () => {
    thread.send(thread.frame(DATA));
    return thread.world.mesh.path.isSettled();
  };
  t.same([isSettled(), isSettled()], [false, false]);
  thread.answer({ tcpFlags: TCP_ACK });
  t.ok(isSettled());
});

test('a guess that its backend never confirms expires like a SYN', async (t) => {
  const thread = new Thread(4, ['active']);
  thread.send(thread.frame(ACK));
  sweep(thread.world.mesh, NOW_MS + 59_000);
  t.same(thread.states(), ['syn-sent']);
  sweep(thread.world.mesh, NOW_MS + 61_000);
  t.same(thread.states(), []);
});

test('a search starts again if a backend leaves without an answer', async (t) => {
  const thread = new Thread(4, ['draining', 'active']);
  thread.send(thread.frame(DATA));
  t.equal(thread.backend, REMOTE);
  thread.setService(['draining'], 0);
  t.equal(thread.send(thread.frame(DATA)), 'forwarded');
  t.equal(thread.backend, BOB);
  thread.answer({ tcpFlags: TCP_ACK });
  thread.setService([], 0);
  t.equal(thread.send(thread.frame(DATA)), 'reset', 'the real backend ends the connection');
});

test('a search starts again if its silent backend leaves and returns', async (t) => {
  for (const late of [[], [STRANGER], [{ tcpFlags: TCP_ACK }]]) {
    const thread = new Thread(4, ['draining', 'active']);
    const network = thread.world.vswitch.networks.get(BLUE)!;
    const endpoint = network.endpoints().find(({ address }) => address === parseIpv4(REMOTE))!;
    thread.send(thread.frame(DATA));
    thread.loseBackend();
    network.set(endpoint);
    thread.setService(['draining', 'active'], 0);
    for (const answer of late) t.equal(thread.answer(answer), 'keep');
    t.equal(thread.send(thread.frame(DATA)), 'forwarded');
    thread.findAtNextBackend();
    t.same([thread.backend, thread.states()], [BOB, ['established']]);
  }
});

test('a flow that begins with the FIN of its client closes', async (t) => {
  const thread = new Thread(4, ['active']);
  thread.send(thread.frame({ tcpFlags: TCP_ACK | TCP_FIN }));
  thread.answer({ tcpFlags: TCP_ACK | TCP_FIN });
  t.same(thread.states(), ['closing']);
});

test('a slow backend is tried again before the client gets a reset', async (t) => {
  const thread = new Thread(4, ['active', 'active']);
  thread.send(thread.frame(SYN));
  const slow = thread.backend;
  thread.nowMs += 1_000;
  thread.send(thread.frame(SYN));
  t.not(thread.backend, slow);
  t.equal(thread.answer(REFUSAL), 'keep');
  thread.send(thread.repeated());
  t.equal(thread.backend, slow);
  t.equal(thread.answer(REFUSAL), 'keep');
  thread.send(thread.repeated());
  t.equal(thread.answer(REFUSAL), 'port alice', 'now both have refused');
});

test('other resets cause no retry', async (t) => {
  const cases: Record<string, readonly [Extra, ...Extra[]]> = {
    'a reset for another SYN': [SYN, { ...REFUSAL, acknowledgment: SEQUENCE }],
    'an abort by the backend that has the connection': [DATA, REFUSAL],
    'a reset after the backend has answered': [DATA, { tcpFlags: TCP_ACK }, STRANGER],
  };
  for (const [name, [segment, ...answers]] of Object.entries(cases)) {
    const thread = new Thread(4, ['active', 'active']);
    thread.send(thread.frame(segment));
    for (const answer of answers) t.equal(thread.answer(answer), 'port alice', name);
  }
});

test('a released SYN does not duplicate its retransmission', async (t) => {
  const thread = new Thread(4, [], 5_000);
  thread.send(thread.frame(SYN));
  const { frame, client } = thread.held();
  thread.setService(['active'], 5_000);
  t.equal(thread.send(thread.frame(SYN)), 'forwarded');
  t.equal(thread.send(frame, 'try'), 'keep');
  thread.answer(SYN_ACK);
  t.same(thread.events, [{ kind: 'accepted', client }]);
  t.equal(thread.send(frame, 'expired'), 'keep', 'and never resets the connection');
});

test('a released SYN leaves a backend that stays silent', async (t) => {
  const thread = new Thread(4, [], 5_000);
  thread.send(thread.frame(SYN));
  const { frame, client } = thread.held();
  thread.setService(['active', 'active'], 5_000);
  thread.send(frame, 'try');
  const silent = thread.backend;
  thread.nowMs += 1_000;
  thread.send(frame, 'try');
  t.not(thread.backend, silent);
  thread.answer(SYN_ACK);
  t.same(thread.events, [{ kind: 'accepted', client }]);
});

for (const family of FAMILIES) {
  const visit = (thread: Thread) => {
    thread.send(thread.frame(SYN));
    thread.nowMs += 1_000;
    return { backend: thread.backend, port: thread.port };
  };

  test(`a SYN returns to a silent backend with another port (IPv${family})`, async (t) => {
    const thread = new Thread(family, ['active', 'active']);
    const visits = Array.from({ length: 7 }, () => visit(thread));
    t.equal(new Set(visits.map(({ backend, port }) => `${backend}:${port}`)).size, visits.length);
    t.match(visits.slice(0, 2), [{ port: 40_000 }, { port: 40_000 }], 'one move keeps the port');
    const comesFromVip = visits.map((one) => {
      Object.assign(thread, one).answer(SYN_ACK);
      return thread.world.vswitch.verdict.changed;
    });
    t.same(comesFromVip, [...Array(6).fill(false), true], 'only the last visit can connect');
  });

  test(`a SYN keeps its port at the only backend (IPv${family})`, async (t) => {
    const thread = new Thread(family, ['active']);
    t.same(
      Array.from({ length: 4 }, () => visit(thread).port),
      Array(4).fill(40_000),
    );
  });
}

test('an expired SYN gets a reset and a flow record', async (t) => {
  const thread = new Thread(4, [], 5_000);
  thread.send(thread.frame(SYN));
  t.equal(thread.send(thread.held().frame, 'expired'), 'reset');
  t.same(thread.tracking.lines(), [`refused no-backend ${ALICE}>${SERVICE} via ${VIP}`]);
  t.equal(thread.send(thread.frame(DATA)), 'reset', 'a mid-stream segment is never held');
  t.same(thread.events, []);
});

test('a client that the rules refuse is not retried or held, and wakes nothing', async (t) => {
  for (const states of [[], ['active', 'active']] as const) {
    const thread = new Thread(4, states, 5_000);
    thread.tracking.setRules(refusing(7), NOW_MS);
    t.equal(thread.send(thread.frame(SYN)), 'reset');
    t.equal(thread.send(thread.frame({ protocol: PROTO_UDP })), 'drop rule');
    t.same([thread.events, thread.retries.isEmpty], [[], true]);
  }
});

test('datagrams wake a service once per second', async (t) => {
  const thread = new Thread(4, [], 5_000);
  for (const laterMs of [0, 999, 1_000]) {
    thread.nowMs = NOW_MS + laterMs;
    t.equal(thread.send(thread.frame({ protocol: PROTO_UDP })), 'drop no-backend');
  }
  t.same(thread.events, Array(2).fill({ kind: 'datagram', serviceId: VIP, holdMs: 5_000 }));
});

test('a SYN flood reaches the control thread only in part, and spares other services', async (t) => {
  const thread = new Thread(4, [], 5_000);
  const heldOf = (vip: string, count: number): number => {
    thread.setService([], 5_000, vip);
    const frame = thread.frame(SYN, ALICE, `${vip}:80`);
    for (let sent = 0; sent < count; sent++) thread.send(frame);
    return thread.events.splice(0).length;
  };
  const floods = ['240.0.1.201', '240.0.1.202', '240.0.1.203'].map((vip) => heldOf(vip, 1_100));
  t.same(floods, [1_024, 1_024, 32]);
  t.equal(thread.send(thread.frame(SYN, ALICE, '240.0.1.201:80')), 'drop hold-limited');
  t.equal(heldOf(VIP, 10), 10);
  thread.nowMs += 1_000;
  t.equal(heldOf('240.0.1.201', 100), 100);
});
