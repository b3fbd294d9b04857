import { test } from 'tap';
import { CaptureBlocks } from '../../../../src/features/diagnostics/cli/capture-blocks.ts';
import { ClusterRecording } from '../../../../src/features/diagnostics/recorder/cluster-recording.ts';
import { PreciseClock } from '../../../../src/features/diagnostics/recorder/precise-clock.ts';
import {
  encodeRecording,
  type Recording,
} from '../../../../src/features/diagnostics/recorder/recording.ts';
import { type QueriedNode, QueryError } from '../../../../src/node/queries/node-queries.ts';
import { readPcapng } from '../../../support/traffic/pcapng-reader.ts';
import { packetAt, recordingOf } from './recordings.ts';

interface FakeNode {
  readonly recording?: Recording;
  readonly aheadUs?: number;
  /** Bytes that follow the recording. */
  readonly tail?: string;
}

/** Returns the client of nodes whose clock queries take 200 µs. A node without a recording is too old. */
function clusterOf(nodes: Readonly<Record<string, FakeNode>>): ClusterRecording {
  let nowUs = 9e6;
  const listed = Object.keys(nodes).map((id, index): QueriedNode => {
    const facts = { address: '', port: 0, state: 'alive', isTooOld: false } as const;
    return { id, name: id, isSelf: index === 0, ...facts };
  });
  return new ClusterRecording({
    application: 'weft',
    epochUs: () => nowUs,
    queries: {
      nodes: () => listed,
      askAll: async () => ({ answers: [], missing: [] }),
      json: async (id, route) => {
        const { recording, aheadUs = 0 } = nodes[id]!;
        if (!recording) throw new QueryError({ code: 'too-old' }, 'it runs an older weft');
        nowUs += 200;
        return route.output!.parse({ epochUs: nowUs - 100 + aheadUs }) as never;
      },
      ask: async (id) => {
        const { recording, tail = '' } = nodes[id]!;
        if (!recording) throw new QueryError({ code: 'refused' }, 'its recorder is off');
        async function* chunks(): AsyncGenerator<Uint8Array> {
          for await (const chunk of encodeRecording(recording!)) {
            yield* [chunk.subarray(0, 7), chunk.subarray(7)];
          }
          yield Buffer.from(tail);
        }
        return new Response(ReadableStream.from(chunks()));
      },
    },
  });
}

async function capture(nodes: Readonly<Record<string, FakeNode>>, task?: string) {
  const stream = await clusterOf(nodes).capture({ sinceMs: 9_000, task });
  const bytes = new Uint8Array(await new Response(stream).arrayBuffer());
  const blocks = new CaptureBlocks();
  blocks.push(bytes);
  const { packets, interfaces } = readPcapng(bytes);
  const order = packets.map((one) => `${one.timeUs} ${one.interface.name}`);
  return { order, interfaces, notes: blocks.notes };
}

test('packets are merged on the clock of the asking node', async (t) => {
  const gaps = [{ ring: 'quiet', untilUs: 7e6 }];
  const ahead = [packetAt(5e6 + 20, { side: 'peers', omitted: 6 }), packetAt(5e6 + 40)];
  const { order, notes } = await capture({
    a: { recording: recordingOf([packetAt(10), undefined, packetAt(30)]) },
    b: { recording: recordingOf(ahead, { fromUs: 5e6, toUs: 14e6, gaps }), aheadUs: 5e6 },
    old: {},
  });
  t.same(order, ['10 a/app/tasks', '20 b/app/peers', '30 a/app/tasks', '40 b/app/tasks']);
  const span = 'covers 1970-01-01T00:00:00.000Z to 1970-01-01T00:00:09.000Z';
  t.same(notes, [
    'Packet headers of the last 9 s',
    'Node old is missing: it runs an older weft',
    `a: ${span}`,
    `b: ${span}; lacks packets of quiet flows before 1970-01-01T00:00:02.000Z; clock is 5000.0 ms ahead, times are corrected to within 0.1 ms`,
    'b: omitted at least 6 packets of heavy flows and floods',
  ]);
});

test('an offset within the error of its measurement changes no time', async (t) => {
  const b = { recording: recordingOf([packetAt(500)]), aheadUs: 90 };
  const { order, notes } = await capture({ a: { recording: recordingOf([]) }, b });
  t.same(order, ['500 b/app/tasks']);
  t.match(notes.at(-1), 'clock differs by at most 0.2 ms');
});

test('the time span starts with the oldest packet that a node can have', async (t) => {
  const gaps = [{ ring: 'all', untilUs: 3e6 }];
  const { notes } = await capture({ a: { recording: recordingOf([], { gaps }) } });
  t.match(notes.at(-1), /^a: covers \S+:03.000Z to \S+:09.000Z, and has no older packets$/);
});

test('a broken answer ends only the packets of its node', async (t) => {
  const networks = Array.from({ length: 3_073 }, (_, at) => packetAt(1, { network: `n${at}` }));
  for (const [b, fault] of [
    [{ tail: '{"timeUs":' }, 'ends within a line'],
    [{ tail: '{"timeUs":"x"}\n' }, 'has an invalid line'],
    [{ tail: 'x'.repeat(20_000) }, 'has a line that is too long'],
    [{ recording: recordingOf(networks) }, 'has too many networks'],
  ] as const) {
    const recording = recordingOf([packetAt(1, { network: '\u001b[2J' })]);
    const a = { recording: recordingOf([packetAt(2)]) };
    const { order, notes } = await capture({ a, b: { recording, ...b } });
    t.equal(order.at(-1), '2 a/app/tasks');
    t.notMatch(order.join(), '\u001b');
    t.equal(notes.at(-1), `Node b is incomplete: its answer ${fault}`);
  }
});

test('a capture fails only if no node answers, or no node knows a name', async (t) => {
  const stranger = { recording: recordingOf([], { unknown: ['task'] }) };
  await t.rejects(capture({ a: {} }), /no node sent any; node a is missing: its recorder is off/);
  await t.rejects(
    capture({ a: stranger, b: {} }, 'x'),
    /Cannot find the task "x".*node b is missing/,
  );
  const { interfaces } = await capture({ a: stranger, b: { recording: recordingOf([]) } }, 'x');
  t.same(
    interfaces.map(({ name }) => name),
    ['a', 'b'],
  );
  await t.rejects(
    clusterOf({}).captureFailed('web.1'),
    /Cannot find packets of the failed task "web.1"/,
  );
});

test('the wall clock is exact to a microsecond, also after a step', (t) => {
  let [nowMs, originMs] = [0, 1_000.123];
  const clock = new PreciseClock(
    // Code is slow before V8 has compiled it.
    () => (nowMs += nowMs < 2 ? 0.0023 : 0.0003),
    () => Math.floor(originMs + nowMs),
  );
  for (const stepMs of [0, 5_000.5, -70.25]) {
    originMs += stepMs;
    t.ok(Math.abs(clock.read().originUs - originMs * 1_000) <= 1);
  }
  t.end();
});
