// Tests weft nodes and agents of Debian's serf in one gossip cluster.
import { spawnSync } from 'node:child_process';
import { type Test, test } from 'tap';
import { eventually } from '../../support/lab/cluster.ts';
import { seededBytes } from '../../support/seed.ts';
import { reserveNumber } from '../../support/unique.ts';
import { MixedCluster, type MixedMember, type SerfAgent, type WeftNode } from './mixed-cluster.ts';

const randomBytes = seededBytes();

const TIMEOUT_MS = 240_000;
const WAIT_MS = 60_000;
/** Payload size of a test query. Serf limits an encoded query to 1,024 bytes (`QuerySizeLimit`). */
const QUERY_PAYLOAD_BYTES = 850;
/**
 * Payload size of a test event. Serf limits an encoded event to 512 bytes (`UserEventSizeLimit`).
 */
const EVENT_PAYLOAD_BYTES = 450;
/**
 * Pattern of expected warnings in serf's log. They concern the killed members (s3 and w2), serf's
 * own restart and its CLI connections. A leaving serf agent closes its socket under a running probe.
 */
const EXPECTED_TROUBLE =
  /connection refused|(UDP|other) probes failed|reply for non-running query|Refuting a|Serf shutdown detected|write udp .*use of closed network connection|agent\.ipc|(Push\/Pull with|fallback ping|dial tcp).* (timeout|reset by peer|EOF)/;

interface Mixed {
  readonly cluster: MixedCluster;
  readonly serf: readonly [SerfAgent, SerfAgent, SerfAgent];
  readonly weft: readonly [WeftNode, WeftNode];
}

/** Waits until every observer lists every member in `names` with the given state. */
async function allSee(
  observers: readonly MixedMember[],
  names: readonly string[],
  state: string,
): Promise<void> {
  const deadlineMs = performance.now() + WAIT_MS;
  // Each look at a serf agent starts a process, so the weft nodes, which come last, do the waiting.
  for (const observer of observers.toReversed()) {
    let seen = '';
    const holds = async (): Promise<true | undefined> => {
      const known = await observer.known();
      seen = JSON.stringify([...known].map(([name, member]) => [name, member.state]));
      return names.every((name) => known.get(name)?.state === state) || undefined;
    };
    const what = `${observer.name} sees ${names.join()} ${state}`;
    await eventually(what, holds, deadlineMs - performance.now()).catch((error: Error) => {
      throw new Error(`${error.message}; it sees ${seen}`, { cause: error });
    });
  }
}

async function tablesAreEqual(t: Test, { weft }: Pick<Mixed, 'weft'>): Promise<void> {
  const endpoints = weft.map(({ name }) => `${name}/task`).sort();
  await eventually('the endpoint tables are equal', async () => {
    const [a, b] = await Promise.all(weft.map((node) => node.state()));
    const whole =
      a?.endpoints.join() === endpoints.join() && b?.endpoints.join() === a.endpoints.join();
    return (whole && a?.summary === b?.summary) || undefined;
  });
  t.pass('the endpoint tables of the weft nodes are equal');
}

const namesOf = (members: readonly MixedMember[]): string[] => members.map(({ name }) => name);

/**
 * Repeats a query until every serf agent acknowledges the same attempt. Each member retransmits a
 * query four times to random members. About one query in a thousand therefore misses a member.
 */
async function reachesAll(
  what: string,
  serf: readonly SerfAgent[],
  ask: () => Promise<readonly string[]>,
): Promise<void> {
  await eventually(`${what} reaches all serf agents`, async () => {
    const answered = await ask();
    return namesOf(serf).every((name) => answered.includes(name)) || undefined;
  });
}

/**
 * Makes serf broadcast an event, queries and a tag change. The weft nodes must understand these
 * messages, although only the tags concern them.
 */
async function chatter(t: Test, { serf, weft }: Mixed): Promise<void> {
  const [first, second, third] = serf;
  await first.command('event', 'deploy', 'e'.repeat(EVENT_PAYLOAD_BYTES));
  await reachesAll('a query', serf, async () => {
    const reply = await second.command(
      ...['query', '-format=json', '-timeout=2s', '-relay-factor=2', 'load'],
      'q'.repeat(QUERY_PAYLOAD_BYTES),
    );
    return (JSON.parse(reply) as { readonly Acks: readonly string[] }).Acks;
  });
  t.pass('all serf agents acknowledge a query');
  await reachesAll('a ping', serf, async () => {
    const reachability = await third.command('reachability', '-verbose');
    return Array.from(reachability.matchAll(/Ack from '(\S+)'/g), ([, name = '']) => name);
  });
  t.pass('all serf agents are reachable');
  await second.command('tags', '-set', 'zone=b', '-set', 'role=web');
  await Promise.all(
    weft.map((node) =>
      eventually(`${node.name} sees tags that were set later`, async () => {
        const tags = (await node.known()).get(second.name)?.tags;
        return (tags?.zone === 'b' && tags.role === 'web') || undefined;
      }),
    ),
  );
}

async function isSeenGone(mixed: Mixed, gone: MixedMember, state: string): Promise<void> {
  const others = [...mixed.serf, ...mixed.weft].filter((member) => member !== gone);
  await allSee(others, [gone.name], state);
  await allSee(others, namesOf(others), 'alive');
}

async function isQuiet(t: Test, { cluster, weft }: Mixed): Promise<void> {
  for (const node of weft) {
    const { counters } = await node.state();
    const odd = Object.entries(counters).filter(([name]) =>
      /malformed|unknown|foreign|unsupported|unexpected|too_large|full/.test(name),
    );
    t.same(odd, [], `${node.name} understood every message`);
  }
  const complaints = cluster.serfLog.filter(
    (line) => /\[(ERR|WARN)\]/.test(line) && !EXPECTED_TROUBLE.test(line),
  );
  t.same(complaints, [], 'serf logs no unexpected warning or error');
}

async function life(t: Test, cluster: MixedCluster): Promise<void> {
  const s1 = await cluster.serf('s1', 1, []);
  const [s2, s3] = await Promise.all([cluster.serf('s2', 2, [s1]), cluster.serf('s3', 3, [s1])]);
  const [w1, w2] = await Promise.all([cluster.weft('w1', 11, [s1]), cluster.weft('w2', 12, [s2])]);
  let mixed: Mixed = { cluster, serf: [s1, s2, s3], weft: [w1, w2] };
  const all = (): readonly MixedMember[] => [...mixed.serf, ...mixed.weft];
  const names = namesOf(all());
  await allSee(all(), names, 'alive');
  t.pass('all members see each other as alive');
  const tags = (await s3.known()).get('w1')?.tags;
  t.same(
    tags,
    { role: 'weft', hostname: 'host-w1', version: '1.2.3' },
    'serf shows the tags of a weft node',
  );
  await tablesAreEqual(t, mixed);
  await chatter(t, mixed);

  await s3.kill();
  await isSeenGone(mixed, s3, 'failed');
  t.pass('all members see a killed serf agent as failed');
  mixed = { ...mixed, serf: [s1, s2, await cluster.serf('s3', 3, [w1])] };
  await allSee(all(), names, 'alive');
  await w2.kill();
  await isSeenGone(mixed, w2, 'failed');
  t.same((await w1.state()).endpoints, ['w1/task'], 'the endpoints of a failed node are hidden');
  t.pass('all members see a killed weft node as failed');
  mixed = { ...mixed, weft: [w1, await cluster.weft('w2', 12, [s1])] };
  await allSee(all(), names, 'alive');
  await tablesAreEqual(t, mixed);

  const [, , leaver] = mixed.serf;
  await leaver.leave();
  await isSeenGone(mixed, leaver, 'left');
  t.pass('all members see a leaving serf agent as left');
  mixed = { ...mixed, serf: [s1, s2, await cluster.serf('s3', 3, [w1])] };
  // A serf agent that joins during a leave takes the leave intent for a join, and sees a failure.
  await allSee(all(), names, 'alive');
  const [, weftLeaver] = mixed.weft;
  await weftLeaver.leave();
  await isSeenGone(mixed, weftLeaver, 'left');
  t.pass('all members see a leaving weft node as left');
  mixed = { ...mixed, weft: [w1, await cluster.weft('w2', 12, [s1])] };
  await allSee(all(), names, 'alive');
  await tablesAreEqual(t, mixed);
  t.pass('all members see both as alive after they rejoin');
  await chatter(t, mixed);
  await isQuiet(t, mixed);
  await conflict(t, mixed);
}

/**
 * Starts a second "s2" at another address. Checks that the weft nodes report the conflict and keep
 * the original member.
 */
async function conflict(t: Test, { cluster, serf, weft }: Mixed): Promise<void> {
  const [, existing] = serf;
  const impostor = await cluster.serf(existing.name, 4, weft);
  const claimed = { address: impostor.address, port: 7946 };
  await eventually('the weft nodes report the conflict', async () => {
    const reported = weft.every(({ events }) =>
      events.some(
        (event) =>
          event.kind === 'conflict' &&
          event.member.name === existing.name &&
          event.claimed.address === claimed.address,
      ),
    );
    return reported || undefined;
  });
  for (const node of weft) {
    const member = (await node.known()).get(existing.name);
    t.match(
      member,
      { state: 'alive', address: `${existing.address}:7946` },
      'the original member keeps its name',
    );
  }
}

const KINDS = [
  { name: 'plain', encrypted: false, compressed: false },
  { name: 'compressed', encrypted: false, compressed: true },
  { name: 'encrypted', encrypted: true, compressed: false },
  { name: 'compressed and encrypted', encrypted: true, compressed: true },
];
const skip = spawnSync('serf', ['version']).error !== undefined && 'needs serf';

test('weft nodes and serf agents form one gossip cluster', { skip }, async (t) => {
  t.jobs = KINDS.length;
  t.setTimeout(TIMEOUT_MS);
  await Promise.all(
    KINDS.map(async ({ name, encrypted, compressed }) => {
      const key = encrypted ? randomBytes(32).toString('base64') : undefined;
      await t.test(name, { timeout: TIMEOUT_MS, buffered: true }, async (sub) => {
        const octet = await reserveNumber('loopback-block', 4, 254);
        const cluster = new MixedCluster({ prefix: `127.${octet}`, compressed, key });
        sub.teardown(() => cluster.close());
        await life(sub, cluster);
      });
    }),
  );
});
