// Tests the load-balancing policies. Flow hashes are the only source of
// randomness in the shares, so every run measures the same shares.
import * as fc from 'fast-check';
import { type Test, test } from 'tap';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { formatIp, formatIpPort, type Ip, parseIp } from '../../src/core/net/ip.ts';
import {
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../src/core/net/packet.ts';
import { Balancer } from '../../src/routing-mesh/balancer.ts';
import { ClientTable, clientTableBytes } from '../../src/routing-mesh/client-table.ts';
import { occupiesBackend } from '../../src/routing-mesh/connections/connection-status.ts';
import {
  BEFORE_NAT,
  type ConnectionTable,
  connectionTableBytes,
} from '../../src/routing-mesh/connections/connection-table.ts';
import { ConnectionWriter } from '../../src/routing-mesh/connections/connection-writer.ts';
import { FlowKey, packOwner, packPorts } from '../../src/routing-mesh/connections/flow-key.ts';
import { TICK_MS } from '../../src/routing-mesh/connections/ticks.ts';
import { Flow } from '../../src/routing-mesh/flow.ts';
import { Mesh } from '../../src/routing-mesh/mesh.ts';
import { OPEN_FLOWS_BYTES, OpenFlows } from '../../src/routing-mesh/open-flows.ts';
import {
  type MeshBackend,
  type MeshBalancing,
  type MeshService,
  Service,
} from '../../src/routing-mesh/service-table.ts';
import { Verdict } from '../../src/routing-mesh/verdict.ts';
import { bytesPerCall, NOISE_BYTES } from '../support/allocation.ts';
import { makeTable, START_MS, usedSlots } from './connections/records.ts';
import { sweep } from './meshes.ts';
import { frame, parsed } from './packets.ts';

const NET = 4096;
const HASH_KEY = Uint8Array.of(3, 1, 4, 1, 5, 9, 2, 6);
const SAMPLES = 4_000;
const POLICIES = [{}, { policy: 'least-connections' }, { policy: 'client' }] as const;
const LEAST = POLICIES[1];
const CLIENT = POLICIES[2];

/** Traits of a backend. `slotId` makes the backend the replacement of that task. */
type Traits = Partial<MeshBackend> & { readonly slotId?: string };

/** Returns host number `host` of a subnet. */
function addressOf(family: 4 | 6, subnet: number, host: number): Ip {
  const text = family === 4 ? `10.${subnet}.${host >> 8}.${host & 255}` : `fd00:${subnet}::${host}`;
  return parseIp(text);
}

/** Returns a service whose backend number N has the host number N + 10. */
function specOf(traits: readonly Traits[], balancing: MeshBalancing, family: 4 | 6): MeshService {
  const backends = traits.map(
    (more, at): MeshBackend => ({
      ...{ id: `task-${100 + at}`, address: addressOf(family, 1, at + 10), scope: NET },
      ...{ weight: 1, state: 'active', ...more },
    }),
  );
  const [vip, gateway] = [addressOf(family, 1, 2), addressOf(family, 1, 1)];
  const slots = backends.flatMap(({ ejected: _, closedPorts: __, ...backend }, at) =>
    backend.state === 'active'
      ? { ...backend, id: traits[at]?.slotId ?? backend.id, taskId: backend.id }
      : [],
  );
  return { serviceId: 'web', scope: NET, vip, gateway, backends, balancing, slots };
}

const plain = (count: number): Traits[] => Array.from({ length: count }, () => ({}));

/** Balancer of one node, with one service. */
class Node {
  readonly flows: ConnectionTable;
  readonly balancer: Balancer;
  readonly #family: 4 | 6;
  readonly #key = new FlowKey();
  readonly #flow = new Flow();
  service: Service;
  #sequence = 0;

  constructor(
    traits: readonly Traits[],
    balancing: MeshBalancing,
    { family = 4 as 4 | 6, clients = new Uint8Array(clientTableBytes(16_384)) } = {},
  ) {
    const openFlows = new OpenFlows(new ArrayBuffer(OPEN_FLOWS_BYTES));
    this.flows = makeTable(16_384, { hashKey: HASH_KEY, openFlows });
    this.balancer = new Balancer({
      writer: new ConnectionWriter(this.flows),
      openFlows,
      clients: new ClientTable(clients, HASH_KEY),
    });
    this.#family = family;
    this.service = new Service(specOf(traits, balancing, family), undefined);
  }

  update(traits: readonly Traits[], balancing: MeshBalancing): void {
    this.service = new Service(specOf(traits, balancing, this.#family), this.service);
  }

  /** Opens a flow, and returns the number of its backend. */
  open(client: number, { port = 80, attempt = 0, flags = TCP_SYN } = {}): number {
    if (attempt === 0) this.#sequence += 1;
    const source = AddressWords.of(addressOf(this.#family, 2, client));
    const ports = packPorts(1024 + this.#sequence, port);
    this.#key.set(packOwner(NET, PROTO_TCP), source, AddressWords.of(this.service.vip), ports);
    const slot = this.balancer.open(this.#key, flags, this.service, attempt);
    this.#flow.read(this.flows.records, slot, BEFORE_NAT);
    const { destination } = this.#flow.rewrite;
    return this.service.targets.findIndex(({ address }) => address.equals(destination));
  }

  /** Opens a flow and removes it again. */
  visit(client: number, options?: Parameters<Node['open']>[1]): number {
    const backend = this.open(client, options);
    this.flows.remove(this.#flow.slot);
    return backend;
  }

  /** Returns the backend of one short flow from each of `count` clients. */
  visits(count: number, options?: Parameters<Node['open']>[1]): number[] {
    return Array.from({ length: count }, (_, client) => this.visit(client, options));
  }
}

function tally(backends: readonly number[], count: number): number[] {
  return Array.from({ length: count }, (_, at) => backends.filter((one) => one === at).length);
}

/** Asserts that each backend's share is within four standard deviations of its share of `weights`. */
function hasShares(t: Test, backends: readonly number[], weights: readonly number[], what: string) {
  const total = weights.reduce((sum, weight) => sum + weight);
  const counts = tally(backends, weights.length);
  const fits = counts.every((count, at) => {
    const share = weights[at]! / total;
    const mean = backends.length * share;
    return Math.abs(count - mean) <= 4 * Math.sqrt(mean * (1 - share));
  });
  t.ok(fits, what, { counts, weights });
}

const canary = true as const;
const preferred = true as const;
const ejected = true as const;
const closedPorts = [[80, 80]] as const;
const SHARES: readonly [string, readonly Traits[], MeshBalancing, readonly number[]][] = [
  ['weights', [{ weight: 1 }, { weight: 3 }, { weight: 0 }, { weight: 6 }], {}, [1, 3, 0, 6]],
  ['slow start', [{ ramp: 10 }, { ramp: 50, weight: 2 }, {}], {}, [1, 10, 10]],
  ['only backends in slow start', [{ ramp: 10 }, { ramp: 30 }], {}, [1, 3]],
  ['an ejected backend', [{ ejected, weight: 2 }, { weight: 3 }, {}], {}, [0, 3, 1]],
  ['only ejected backends', [{ ejected }, { ejected }, { state: 'draining' }], {}, [1, 1, 0]],
  ['an ejected backend beside a closed port', [{ ejected }, { closedPorts }], {}, [1, 0]],
  ['preferred backends', [{ preferred }, { preferred, weight: 2 }, {}], {}, [1, 2, 0]],
  ['an ejected preferred backend', [{ preferred, ejected }, {}, {}], {}, [0, 1, 1]],
  ['a closed preferred backend', [{ preferred, closedPorts }, {}, {}], {}, [0, 1, 1]],
  ['a draining preferred backend', [{ preferred, state: 'draining' }, {}, {}], {}, [0, 1, 1]],
  ['a canary', [{ canary, weight: 9 }, {}, { weight: 2 }], { canaryShare: 0.1 }, [1, 3, 6]],
  ['a distant canary', [{ canary }, { preferred }, {}], { canaryShare: 0.25 }, [1, 3, 0]],
  ['a preferred canary', [{ canary, preferred }, { canary }, {}], { canaryShare: 0.25 }, [1, 0, 3]],
  ['a canary in slow start', [{ canary, ramp: 10 }, {}], { canaryShare: 0.5 }, [1, 1]],
  ['a canary without a share', [{ canary }, {}], { canaryShare: 0 }, [0, 1]],
  ['an ejected canary', [{ canary, ejected }, {}, {}], { canaryShare: 0.5 }, [0, 1, 1]],
  ['only a canary', [{ canary }, { closedPorts }], { canaryShare: 0.01 }, [1, 0]],
];

for (const policy of POLICIES) {
  const name = 'policy' in policy ? policy.policy : 'maglev';
  test(`${name} divides flows by canary share, preference, weight and slow start`, (t) => {
    for (const [what, traits, balancing, weights] of SHARES) {
      hasShares(t, new Node(traits, { ...policy, ...balancing }).visits(SAMPLES), weights, what);
    }
    t.end();
  });

  test(`${name} tries every backend once, preferred ones first and ejected ones last`, (t) => {
    for (const count of [6, 24]) {
      const traits = [{ ejected }, { preferred }, { preferred }, ...plain(count - 4), { canary }];
      const node = new Node(traits, { ...policy, canaryShare: 0 });
      const isInOrder = (client: number): boolean => {
        const tried = traits.map((_, attempt) => node.open(client, { attempt }));
        const ends = [...tried.slice(0, 2).sort(), ...tried.slice(-2)];
        return new Set(tried).size === count && `${ends}` === `1,2,${count - 1},0`;
      };
      t.ok(
        Array.from({ length: 200 }, (_, client) => client).every(isInOrder),
        `${count} backends`,
      );
    }
    t.end();
  });

  test(`${name} allocates nothing`, (t) => {
    for (const count of [4, 24]) {
      const traits = [{ canary }, { ejected }, { ramp: 20, closedPorts }, ...plain(count - 3)];
      const { balancer, service } = new Node(traits, { ...policy, canaryShare: 0.1 });
      const key = new FlowKey();
      key.owner = packOwner(NET, PROTO_TCP);
      key.ports = packPorts(50_000, 80);
      key.destination.copy(AddressWords.of(service.vip));
      const bytes = bytesPerCall(5_000, (calls) => {
        for (let call = 0; call < calls; call++) {
          key.source.setIpv4((0xac1f_0000 + (call >> 1)) | 0);
          balancer.open(key, TCP_SYN, service, call & 1);
        }
      });
      t.ok(bytes < NOISE_BYTES, `${count} backends`, { bytes });
    }
    t.end();
  });
}

test('ejection and slow start move only the flows of the affected backend', (t) => {
  const before = new Node(plain(5), {}).visits(2_000);
  for (const traits of [{ ejected }, { ramp: 30 }] as const) {
    const after = new Node([traits, ...plain(4)], {}).visits(2_000);
    t.ok(before.every((backend, at) => backend === 0 || backend === after[at]));
  }
  t.end();
});

test('least-connections keeps open flows in proportion to the weights', (t) => {
  const fill = (node: Node, count: number): number[] =>
    Array.from({ length: count }, (_, client) => node.open(client));
  const few = new Node([{ weight: 1 }, { weight: 3 }, { weight: 4, ramp: 50 }], LEAST);
  t.same(tally(fill(few, 600), 3), [100, 300, 200], 'exactly among few backends');

  const weights = Array.from({ length: 30 }, (_, at) => 1 + (at % 2));
  const traits = weights.map((weight) => ({ weight }));
  const worst = (balancing: MeshBalancing): number => {
    const counts = tally(fill(new Node(traits, balancing), 45 * 50), 30);
    return Math.max(...counts.map((count, at) => count / weights[at]! - 50));
  };
  t.ok(worst(LEAST) <= 3, 'closely among many backends');
  t.ok(worst({}) > 6, 'which Maglev does not');

  const changed = new Node(plain(2), {});
  const early = fill(changed, 100);
  changed.update(plain(3), LEAST);
  t.same(tally([...early, ...fill(changed, 200)], 3), [100, 100, 100], 'after a change of policy');

  const split = new Node([{ canary }, {}, {}], { ...LEAST, canaryShare: 0.1 });
  hasShares(t, fill(split, 2_000), [2, 9, 9], 'an idle canary keeps its share');
  t.end();
});

test('least-connections avoids the busy backend that has stood still longest', (t) => {
  const node = new Node(plain(2), LEAST);
  const hanging = node.open(0);
  node.flows.shiftTime(100);
  node.open(1);
  t.notOk(node.visits(100).includes(hanging));
  t.end();
});

test('least-connections leaves a mid-stream segment to Maglev', (t) => {
  const [loaded, maglev] = [new Node(plain(1), LEAST), new Node(plain(3), {})];
  for (const node of [loaded, maglev]) for (let client = 0; client < 9; client++) node.open(client);
  loaded.update(plain(3), LEAST);
  t.same(loaded.visits(100, { flags: TCP_ACK }), maglev.visits(100, { flags: TCP_ACK }));
  t.notOk(loaded.visits(100).includes(0), 'but not a SYN');
  t.end();
});

for (const family of [4, 6] as const) {
  test(`a client keeps its backend until the timeout or the backend's end, over IPv${family}`, (t) => {
    const balancing = { ...CLIENT, clientTimeoutMs: 60_000 };
    const clients = new Uint8Array(clientTableBytes(16_384));
    let node = new Node(plain(3), balancing, { family, clients });
    const first = node.visits(300);
    t.same(node.visits(300, { port: 443 }), first, 'for every port');
    t.same(new Node(plain(3), balancing, { family }).visits(300), first, 'on every node');
    for (let client = 0; client < 300; client++) {
      node.open(client);
      node.visit(client, { attempt: 1 });
    }
    t.same(node.visits(300), first, 'after a failed attempt');

    node = new Node(plain(6), balancing, { family, clients });
    t.same(node.visits(300), first, 'after a restart with more backends');
    for (const round of [1, 2]) {
      node.flows.shiftTime(59_000);
      t.same(node.visits(300), first, `while it keeps connecting (${round})`);
    }
    for (const end of [{ state: 'draining' }, { weight: 0 }, { ejected }] as const) {
      const other = new Node([end, ...plain(5)], balancing, { family, clients: clients.slice() });
      other.flows.setTime(node.flows.nowMs);
      const moved = other.visits(300);
      t.ok(first.every((was, at) => (was === 0 ? moved[at] !== 0 : moved[at] === was)));
      other.update(plain(6), balancing);
      if ('ejected' in end) t.same(other.visits(300), first, 'and returns after an ejection');
      else t.same(other.visits(300), moved, 'and then keeps the next backend');
    }
    node.flows.shiftTime(61_000);
    t.same(node.visits(300), new Node(plain(6), balancing, { family }).visits(300), 'timeout');
    t.end();
  });
}

test('a canary takes its share of known clients, and gives them back', (t) => {
  const node = new Node(plain(2), CLIENT);
  const first = node.visits(2_000);
  node.update([{}, {}, { canary }], { ...CLIENT, canaryShare: 0.2 });
  hasShares(t, node.visits(2_000), [2, 2, 1], 'during the update');
  node.update([{}, {}, { canary }], { ...CLIENT, canaryShare: 0 });
  t.same(node.visits(2_000), first);
  t.end();
});

test('the clients of a canary stay with it when a second canary starts', (t) => {
  const balancing = { ...CLIENT, canaryShare: 0.5 };
  const node = new Node([{}, { canary }], balancing);
  const first = node.visits(200);
  node.update([{}, { canary }, { canary }], balancing);
  t.same(node.visits(200), first);
  t.end();
});

test('a replacement in slow start takes the clients of its slot back step by step', (t) => {
  const node = new Node(plain(2), CLIENT);
  const first = node.visits(2_000);
  const counts = [10, 50, 100].map((ramp) => {
    node.update([{ id: 'task-099', slotId: 'task-100', ...(ramp < 100 && { ramp }) }, {}], CLIENT);
    return tally(node.visits(2_000), 2)[0]!;
  });
  t.ok(counts[0]! < 250 && counts[0]! < counts[1]! && counts[1]! < 800, `${counts}`);
  t.same(node.visits(2_000), first);
  t.end();
});

test('a client table of release 0.2.0 keeps its clients on their tasks', (t) => {
  // That release wrote this table for the clients 0 to 7, with two backends.
  const recorded = [
    'AWNmdwMBBAEFCQIGAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAADuW',
    '6c2xO9spAAAAAAAAAAD//wAAAAACCgA+O60AAAAAO5bpzbE72ykAAAAAAAAAAP//AAABAAIKAD47rQAAAAA7lunN',
    'sTvbKQAAAAAAAAAA//8AAAIAAgoAPjutAAAAAMGHjKGxO9spAAAAAAAAAAD//wAAAwACCgA+O60AAAAAwYeMobE7',
    '2ykAAAAAAAAAAP//AAAEAAIKAD47rQAAAADBh4yhsTvbKQAAAAAAAAAA//8AAAUAAgoAPjutAAAAAMGHjKGxO9sp',
    'AAAAAAAAAAD//wAABgACCgA+O60AAAAAwYeMobE72ykAAAAAAAAAAP//AAAHAAIKAD47rQAAAAA=',
  ];
  const clients = new Uint8Array(Buffer.from(recorded.join(''), 'base64'));
  const node = new Node([{}, {}, { weight: 65_535 }], CLIENT, { clients });
  t.same(node.visits(8), [0, 0, 0, 1, 1, 1, 1, 1]);
  t.end();
});

test('a full client table forgets the client that has been idle longest', (t) => {
  const clients = new Uint8Array(clientTableBytes(8));
  const node = new Node(plain(1), CLIENT, { clients });
  for (const client of [0, 1, 2, 3, 4, 5, 6, 7, 0, 8]) {
    node.flows.shiftTime(TICK_MS);
    node.visit(client);
  }
  node.update([{}, { weight: 65_535 }], CLIENT);
  const again = [0, 2, 3, 4, 5, 6, 7, 8, 1].map((client) => node.visit(client));
  t.same(again, [0, 0, 0, 0, 0, 0, 0, 0, 1]);
  clients[0] = 2;
  t.equal(new Node([{}, { weight: 65_535 }], CLIENT, { clients }).visit(0), 1, 'another format');
  t.end();
});

/** Two packet threads with a small shared connection table. */
class Threads {
  readonly #memory = new Uint8Array(new SharedArrayBuffer(connectionTableBytes(32)));
  readonly #family: 4 | 6;
  #meshes: Mesh[] = [];
  #counts = new OpenFlows(new ArrayBuffer(OPEN_FLOWS_BYTES));
  /** Backend's address and client's port after NAT, by client. */
  readonly #ends = new Map<number, readonly [string, string]>();
  nowMs = START_MS;

  constructor(family: 4 | 6) {
    this.#family = family;
    this.restart();
  }

  restart(): void {
    const shared = new SharedArrayBuffer(OPEN_FLOWS_BYTES);
    this.#counts = new OpenFlows(shared);
    const table = { memory: this.#memory, capacity: 32, hashKey: HASH_KEY };
    this.#meshes = (['first', 'further'] as const).map(
      (sharing) => new Mesh({ ...table, sharing, openFlows: new OpenFlows(shared) }),
    );
    this.scale(3);
  }

  scale(count: number): void {
    for (const mesh of this.#meshes) mesh.setService(specOf(plain(count), LEAST, this.#family));
  }

  sweep(): void {
    sweep(this.#meshes[0]!, this.nowMs);
  }

  /** Sends a packet of a client, or of its backend. Every fourth client uses UDP. */
  send(client: number, tcpFlags: number, isReply: boolean): void {
    const own = formatIpPort(addressOf(this.#family, 2, client), 5_000);
    const request = [own, formatIpPort(addressOf(this.#family, 1, 2), 80)] as const;
    const [from, to] = (isReply && this.#ends.get(client)) || request;
    const view = frame({ from, to, tcpFlags, protocol: client % 4 === 3 ? PROTO_UDP : PROTO_TCP });
    const packet = parsed(view);
    const verdict = new Verdict();
    this.#meshes[Number(isReply)]!.path.fromLocal(packet, view, NET, false, this.nowMs, verdict);
    if (from !== own || verdict.kind !== 'forward') return;
    const backend = new AddressWords();
    backend.read(view, packet.destinationStart, packet.family);
    this.#ends.set(client, [formatIpPort(backend.toIp(), 80), own]);
  }

  get #backends(): Ip[] {
    return [10, 11, 12].map((host) => addressOf(this.#family, 1, host));
  }

  get counted(): number[] {
    return this.#backends.map((address) => this.#counts.of(NET, AddressWords.of(address)));
  }

  /** Open flows by backend, from a scan of the connection table. */
  get scanned(): number[] {
    const table = makeTable(32, { memory: this.#memory, sharing: 'further' });
    const open: string[] = [];
    const flow = new Flow();
    for (const slot of usedSlots(table)) {
      table.readSlot(slot, BEFORE_NAT, flow);
      if (occupiesBackend(flow.status)) open.push(formatIp(flow.rewrite.destination.toIp()));
    }
    return this.#backends.map((one) => open.filter((text) => text === formatIp(one)).length);
  }
}

test('a flow counts from its first packet until the backend closes it or the flow expires', (t) => {
  const threads = new Threads(4);
  const total = (): number => threads.counted.reduce((sum, count) => sum + count);
  const after = (client: number, flags: number, isReply: boolean): number => {
    threads.send(client, flags, isReply);
    return total();
  };
  t.equal(after(0, TCP_SYN, false), 1);
  t.equal(after(0, TCP_SYN | TCP_ACK, true), 1);
  t.equal(after(0, TCP_FIN | TCP_ACK, false), 1, 'the backend may still be busy');
  t.equal(after(0, TCP_FIN | TCP_ACK, true), 0);
  t.equal(after(1, TCP_SYN, false), 1);
  t.equal(after(1, TCP_RST, false), 0);
  t.equal(after(3, 0, false), 1, 'UDP');
  threads.restart();
  t.equal(total(), 1, 'after a restart');
  threads.nowMs += 181_000;
  threads.sweep();
  t.equal(total(), 0);
  t.end();
});

test('the counts of open flows equal a scan of the connection table after every event', async (t) => {
  const flags = [
    TCP_SYN,
    TCP_SYN,
    TCP_SYN | TCP_ACK,
    TCP_ACK,
    TCP_FIN | TCP_ACK,
    TCP_RST | TCP_ACK,
  ];
  const send = fc
    .tuple(fc.oneof(fc.nat(15), fc.nat(99)), fc.constantFrom(...flags), fc.boolean())
    .map((packet) => (threads: Threads) => threads.send(...packet));
  const other = fc.oneof(
    fc.nat(3).map((count) => (threads: Threads) => threads.scale(count)),
    fc.constantFrom(600, 70_000, 200_000).map((ms) => (threads: Threads) => (threads.nowMs += ms)),
    fc.constant((threads: Threads) => threads.sweep()),
    fc.constant((threads: Threads) => threads.restart()),
  );
  const steps = fc.array(fc.oneof({ arbitrary: send, weight: 6 }, other), { minLength: 80 });
  const property = fc.property(fc.constantFrom(4, 6), steps, (family, events) => {
    const threads = new Threads(family);
    return events.every((event) => {
      event(threads);
      return `${threads.counted}` === `${threads.scanned}`;
    });
  });
  await t.resolves(fc.assert(property, { numRuns: 40 }));
});
