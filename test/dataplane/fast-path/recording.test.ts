// Tests the recorder in the BPF programs.

import { test } from 'tap';

import { TCP_ACK, TCP_FIN, TCP_SYN } from '../../../src/core/net/packet.ts';
import { monotonicMs, RecorderMemory } from '../../../src/dataplane/capture/capture-memory.ts';
import { LAYOUT } from '../../../src/dataplane/fast-path/bpf/bytecode.ts';
import { type PacketRecord, TICK_MS } from '../../../src/dataplane/fast-path/bpf/record-rings.ts';
import { HOST_SCOPE } from '../../../src/routing-mesh/verdict.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { NodeUnderTest } from './node-under-test.ts';
import { cluster, TestThread } from './thread.ts';
import { allKinds, establish, frameOf, kindText, request } from './traffic.ts';
import { RECORDER_BYTES, Wiring } from './wiring.ts';

const BATCH = 1_000;
const NO_STORE = { take: () => undefined, keep: () => true };
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

test('the BPF programs', { skip: !canMakeLab() && 'needs root', timeout: 300_000 }, async (t) => {
  const wiring = await Wiring.create(t);
  const memory = new RecorderMemory(NO_STORE, RECORDER_BYTES, wiring.programs.recordsFd);
  t.teardown(() => memory.close());
  const recordsOf = (send: () => void) => {
    const fromUs = monotonicMs() * 1_000;
    send();
    return [...memory.rings.snapshot(fromUs, monotonicMs() * 1_000)];
  };
  const kinds = allKinds(4);
  const open = (kind = kinds[0]!) => {
    wiring.reset(kind.underlay);
    return establish(new TestThread(wiring.table).apply(cluster(kind.underlay)), kind);
  };

  await t.test('record the headers of each kind of flow once, before NAT', async (t) => {
    const [actual, expected]: unknown[][] = [[], []];
    for (const kind of kinds) {
      for (const direction of open(kind)) {
        const { sender } = direction;
        const payload = new Uint8Array(100).fill(0x53);
        const tcpOptions = new Uint8Array(40).fill(1);
        const frame = frameOf(direction, {
          payload,
          ...(kind.protocol === 'tcp' && { tcpOptions }),
        });
        let receiver = 0;
        const records = recordsOf(() => {
          wiring.send(sender, frame);
          receiver = Buffer.from(wiring.receive().frame).readUIntBE(0, 6);
        });
        const from = sender === 'host' ? LAYOUT.fromHost : LAYOUT.fromTask;
        actual?.push(
          ...records.map(({ headers, timeUs: _, vni, ...rest }) => {
            return {
              kind: kindText(kind),
              headers: hex(headers),
              hasVni: vni !== HOST_SCOPE,
              ...rest,
            };
          }),
        );
        expected?.push({
          kind: kindText(kind),
          headers: hex(frame.subarray(0, Math.min(96, frame.length - payload.length))),
          sender: typeof sender === 'string' ? from : LAYOUT.fromPeer,
          ...{ hasVni: true, frameBytes: frame.length, receiver, omitted: 0, rule: 0, drop: 0 },
        });
      }
    }
    t.same(actual, expected);
  });

  await t.test('record a handshake and a close, except in a flood of connections', async (t) => {
    for (const isAdmitted of [true, false]) {
      wiring.reset(4);
      const node = new NodeUnderTest(new TestThread(wiring.table).apply(cluster(4)), wiring);
      node.thread.hooks.admitsConnection = () => isAdmitted;
      const forward = request(kinds[0]!);
      const records = recordsOf(() => {
        for (const one of [node.connect(forward), forward]) node.hits(one, TCP_FIN | TCP_ACK);
      });
      const all = [TCP_SYN | TCP_ACK, TCP_ACK, TCP_FIN | TCP_ACK, TCP_FIN | TCP_ACK];
      t.strictSame(
        records.map(({ headers }) => headers[47]),
        isAdmitted ? all : [],
      );
    }
  });

  await t.test('sample a heavy flow, and count the omitted packets', async (t) => {
    // The programs leave such a frame unchanged, so the kernel can repeat it.
    const [direction] = open(kinds.find(({ route }) => route === 'task to local task'));
    const startMs = monotonicMs();
    const records: PacketRecord[] = [];
    let sent = 0;
    while (!records.at(-1)?.omitted) {
      records.push(...recordsOf(() => wiring.run(direction.sender, frameOf(direction), BATCH)));
      sent += BATCH;
    }
    const ticks = (monotonicMs() - startMs) / TICK_MS + 2;
    const counted = records.reduce((sum, { omitted }) => sum + 1 + omitted, 0);
    t.ok(counted > sent - BATCH && counted <= sent, `${counted} of ${sent} packets are counted`);
    t.ok(records.length >= LAYOUT.loadBurst, 'the first burst is whole');
    t.ok(records.length <= LAYOUT.loadBurst + ticks * (LAYOUT.loadLeak + 1));
  });
});
