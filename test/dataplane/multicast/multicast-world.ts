import { parseIp } from '../../../src/core/net/ip.ts';
import { PROTO_UDP } from '../../../src/core/net/packet.ts';
import { Counters } from '../../../src/dataplane/counters.ts';
import type { MembershipEvent } from '../../../src/dataplane/multicast/multicast-commands.ts';
import { makeSenderMemory } from '../../../src/dataplane/multicast/sender-limits.ts';
import { Offload } from '../../../src/dataplane/offload.ts';
import { ThreadMulticast } from '../../../src/dataplane/thread-multicast.ts';
import { ethernetFrame, type FrameSpec } from '../frames.ts';
import { TestJudge } from '../test-tracking.ts';
import { BLUE, NOW_MS, VTEP, World } from '../world.ts';

/** {@link World} whose blue network has multicast. Alice, bob and the peer are in two groups. */
export class MulticastWorld extends World {
  readonly judge: TestJudge = new TestJudge();
  readonly counters: Counters = new Counters();
  readonly offload: Offload = new Offload();
  readonly multicast: ThreadMulticast;
  readonly events: MembershipEvent[] = [];
  /** Port IDs of the queries. */
  readonly queried: number[] = [];
  /** MTU that the path to the peer reports for each frame, or 0 if frames fit. */
  tooBigMtuBytes = 0;
  /** Receivers of the copies: port IDs, and 0 for the peer. Undefined to record nothing. */
  copies: number[] | undefined = [];

  constructor(copiesPerSecond = 1_000_000) {
    super();
    const { view, vswitch, scratch, judge, counters, peers } = this;
    this.multicast = new ThreadMulticast(
      {
        ...{ view, vswitch, scratch, judge, counters, peers },
        outlet: { toPort: ({ id }) => this.queried.push(id) },
        post: (event) => this.events.push(event),
        hooks: { dropped: () => {} },
        ports: { forward: ({ id }) => this.copies?.push(id) },
        egress: {
          send: () => {
            this.copies?.push(0);
            return this.tooBigMtuBytes;
          },
          flush: () => {},
          completeChecksum: () => true,
        },
        allPorts: () => Object.values(this.ports),
      },
      true,
    );
    vswitch.multicast = this.multicast;
    const limit = { copiesPerSecond, memory: makeSenderMemory(24) };
    this.multicast.apply({ kind: 'setMulticast', vni: BLUE, limit }, NOW_MS);
    for (const group of ['239.1.1.1', 'ff02::fb'].map(parseIp)) {
      const receivers = { portIds: [1, 2], vteps: [VTEP] };
      this.multicast.apply({ kind: 'setGroup', vni: BLUE, group, ...receivers }, NOW_MS);
    }
  }

  /** Passes a frame through the switch. Returns the receivers of its copies, or the switch's drop. */
  deliver(from: keyof World['ports'] | number, frame: Uint8Array): readonly number[] | string {
    const { multicast } = this;
    const copies: number[] = [];
    this.copies = copies;
    const decision = this.sendBytes(from, frame);
    if (decision !== 'group') return decision;
    if (typeof from === 'string') multicast.replicate(this.offload, NOW_MS);
    else if (multicast.admit(1, NOW_MS)) {
      for (let index = 0; index < multicast.members; index += 1) {
        const port = multicast.member(index);
        if (port !== undefined) copies.push(port.id);
      }
    }
    return copies;
  }
}

/** Builds a datagram, by default from alice to 239.1.1.1. */
export function toGroup(spec: Partial<FrameSpec> = {}): Uint8Array {
  const ends = { from: '240.0.1.11:5353', to: '239.1.1.1:5353', toMac: 0x0100_5e01_0101 };
  return ethernetFrame({ protocol: PROTO_UDP, ...ends, ...spec });
}
