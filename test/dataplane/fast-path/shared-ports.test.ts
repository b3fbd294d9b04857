// A client uses one local port for a VIP and for the address of the VIP's backend.

import { type Test, test } from 'tap';
import { TCP_ACK, TCP_RST, TCP_SYN } from '../../../src/core/net/packet.ts';
import { endpoint } from '../../routing-mesh/packets.ts';
import { refusing } from '../test-tracking.ts';
import { FAMILIES, VIPS } from '../world.ts';
import { numbersOf, PlainTable, requestEntries } from './plain-table.ts';
import { cluster, type Delivery, setService, TestThread } from './thread.ts';
import {
  type Direction,
  type FlowKind,
  frameOf,
  kindText,
  replyTo,
  request,
  warmUp,
} from './traffic.ts';

const PORT = 40_000;
const table = new PlainTable();

function start(): TestThread {
  table.clear();
  return new TestThread(table).apply(cluster(4));
}

function delivered(delivery: Delivery | undefined): Delivery {
  if (delivery === undefined) throw new Error('The switch has not forwarded the packet');
  return delivery;
}

/** Flow that has exchanged a packet in each direction. */
class Exchange {
  readonly #thread: TestThread;
  readonly #forward: Direction;
  readonly #reply: Direction;

  constructor(thread: TestThread, kind: FlowKind) {
    this.#thread = thread;
    this.#forward = request(kind, PORT);
    this.#reply = replyTo(this.#send(this.#forward, TCP_SYN));
    this.#send(this.#reply, TCP_SYN | TCP_ACK);
    this.#send(this.#forward, TCP_ACK);
  }

  /** Source port that the server sees. */
  get port(): number {
    return endpoint(this.#reply.spec.to).port;
  }

  /** Sends enough packets for the fast path, and checks the addresses at both ends. */
  check(t: Test, name: string): void {
    const ends = ({ spec }: Direction) => [endpoint(spec.from), endpoint(spec.to)];
    const [forward, reply] = [this.#forward, this.#reply];
    t.strictSame(ends(replyTo(delivered(warmUp(this.#thread, forward)))), ends(reply), name);
    t.strictSame(ends(replyTo(delivered(warmUp(this.#thread, reply)))), ends(forward), name);
  }

  abort(): void {
    this.#send(this.#forward, TCP_RST);
  }

  #send(direction: Direction, tcpFlags: number): Delivery {
    return delivered(this.#thread.send(direction.sender, frameOf(direction, { tcpFlags })));
  }
}

function eachPair(
  name: string,
  body: (t: Test, direct: FlowKind, vip: FlowKind) => void,
  protocols: readonly FlowKind['protocol'][] = ['tcp', 'udp'],
): void {
  test(name, (t) => {
    for (const [route, vipRoute] of [
      ['task to local task', 'VIP of local task'],
      ['task to remote task', 'VIP of remote task'],
      ['host to remote task', 'host to VIP'],
    ] as const) {
      for (const protocol of protocols) {
        for (const family of FAMILIES) {
          const direct = { route, protocol, family, underlay: 4 } as const;
          body(t, direct, { ...direct, route: vipRoute });
        }
      }
    }
    t.end();
  });
}

eachPair('the later flow gets another source port, and both work', (t, direct, vip) => {
  for (const [one, other] of [
    [direct, vip],
    [vip, direct],
  ] as const) {
    const thread = start();
    const first = new Exchange(thread, one);
    first.check(t, kindText(one));
    const second = new Exchange(thread, other);
    t.strictSame([first.port === PORT, second.port === PORT], [true, false], kindText(one));
    second.check(t, `${kindText(other)}, as the second flow`);
    first.check(t, `${kindText(one)}, beside the second flow`);
    t.equal(table.size, 4, 'both flows use the fast path');
  }
});

eachPair(
  'a direct connection takes the port of a closed connection to the VIP, and keeps it',
  (t, direct, vip) => {
    const thread = start();
    new Exchange(thread, vip).abort();
    const second = new Exchange(thread, direct);
    t.equal(second.port, PORT, kindText(direct));
    new Exchange(thread, vip).check(t, kindText(vip));
    second.check(t, kindText(direct));
  },
  ['tcp'],
);

eachPair(
  'a direct connection gets its own port back after the conflict',
  (t, direct, vip) => {
    const thread = start();
    const first = new Exchange(thread, vip);
    new Exchange(thread, direct).abort();
    first.abort();
    const again = new Exchange(thread, direct);
    t.equal(again.port, PORT, kindText(direct));
    again.check(t, kindText(direct));
  },
  ['tcp'],
);

eachPair(
  'a client can reconnect many times from a port that is in conflict',
  (t, direct, vip) => {
    const thread = start();
    const first = new Exchange(thread, vip);
    for (let count = 0; count < 20; count++) new Exchange(thread, direct).abort();
    first.check(t, kindText(vip));
  },
  ['tcp'],
);

eachPair('a direct flow keeps the port of a flow whose backend had left', (t, direct, vip) => {
  const thread = start();
  const first = request(vip, PORT);
  thread.send(first.sender, frameOf(first, { tcpFlags: TCP_SYN }));
  thread.apply([...setService(VIPS.bob, []), ...setService(VIPS.remote, [])]);
  thread.nowMs += 1_000;
  const second = new Exchange(thread, direct);
  thread.apply([...setService(VIPS.bob, ['bob']), ...setService(VIPS.remote, ['remote'])]);
  new Exchange(thread, vip).check(t, kindText(vip));
  second.check(t, kindText(direct));
});

eachPair(
  'a direct connection does not see the answer to a SYN that the VIP has passed on',
  (t, direct, vip) => {
    const thread = start();
    const send = (direction: Direction, tcpFlags: number) =>
      thread.send(direction.sender, frameOf(direction, { tcpFlags }));
    const abandoned = replyTo(delivered(send(request(vip, PORT), TCP_SYN)));
    const own = replyTo(delivered(send(request(direct, PORT), TCP_SYN)));
    thread.apply([...setService(VIPS.bob, ['remote']), ...setService(VIPS.remote, ['bob'])]);
    thread.nowMs += 1_000;
    send(request(vip, PORT), TCP_SYN);
    t.equal(send(abandoned, TCP_SYN | TCP_ACK), undefined, kindText(direct));
    t.equal(send(own, TCP_SYN | TCP_ACK)?.to, request(direct).sender, kindText(direct));
  },
  ['tcp'],
);

eachPair('each flow gets its own counts and loses its own entries', (t, direct, vip) => {
  const thread = start();
  const flows = [vip, direct].map((kind) => new Exchange(thread, kind));
  for (const flow of flows) flow.check(t, kindText(direct));
  for (const number of numbersOf(table)) table.countHits(number, 1, 1_000_000);
  thread.wait(1_000);
  const lines = thread.tracking.open(thread.nowMs);
  t.equal(lines.filter((line) => / 100\d{4}\/100\d{4}$/.test(line)).length, 2, lines.join());
  thread.tracking.setRules(
    refusing(7, ({ hasVip }) => !hasVip),
    thread.nowMs,
  );
  const forbidden = endpoint(request(direct).spec.to).address;
  const toServer = requestEntries(table).map(({ from }) => from.key.destination.toIp());
  t.notOk(toServer.includes(forbidden), kindText(direct));
});
