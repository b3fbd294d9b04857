import { once } from 'node:events';
import { type Duplex, duplexPair, pipeline, Transform } from 'node:stream';
import { test } from 'tap';
import { eventually } from '../../support/lab/cluster.ts';
import { ETCD_MISSING } from '../../support/lab/etcd.ts';
import { type EtcdHost, EtcdHosts } from '../../support/lab/etcd-hosts.ts';

/** Delay before etcd's long-lived streams work again. */
const STREAM_MS = 600;
/**
 * Delay before a single Raft message fails. It exceeds the stream delay, so the failure arrives
 * last.
 */
const MESSAGE_MS = 2_000;
/** Timeout of the invitation. */
const INVITED_MS = 90_000;

/**
 * Wraps `connection` so that etcd's stream requests are delayed.
 *
 * @param onLost - Called when a single message is dropped. If absent, no message is dropped.
 */
function slow(connection: Duplex, onLost?: () => void): Duplex {
  const [near, far] = duplexPair();
  const fail = (): void => {
    for (const end of [near, connection]) end.destroy();
  };
  let isFirst = true;
  const gate = new Transform({
    transform(chunk: Buffer, _, done) {
      const isMessage = chunk.toString('latin1').startsWith('POST');
      const isLost = isFirst && isMessage && onLost !== undefined;
      if (isLost) setTimeout(fail, MESSAGE_MS);
      else setTimeout(() => done(null, chunk), isFirst && !isMessage ? STREAM_MS : 0);
      if (isLost) onLost();
      isFirst = false;
    },
  });
  pipeline(far, gate, connection, far, () => far.destroy());
  return near;
}

test('an etcd peer message that fails after the peer has reconnected does not block adding members', {
  skip: ETCD_MISSING,
}, async (t) => {
  const hosts = await EtcdHosts.make(t, 4);
  const [first, second, third, fourth] = hosts.all as [EtcdHost, EtcdHost, EtcdHost, EtcdHost];
  const connect = hosts.connect.bind(hosts);
  const open = new Set<Duplex>();
  const failures: Promise<unknown>[] = [];
  let isSlow = false;
  let leader: EtcdHost | undefined;
  hosts.connect = async (from, name) => {
    const connection = await connect(from, name);
    open.add(connection);
    connection.once('close', () => open.delete(connection));
    if (!isSlow) return connection;
    const onLost = () => failures.push(once(connection, 'close'));
    return slow(connection, from === leader ? onLost : undefined) as typeof connection;
  };
  await first.start({ kind: 'new' });
  for (const host of [second, third]) await hosts.join(host, first);
  leader = await hosts.leader();

  isSlow = true;
  for (const connection of open) connection.destroy();
  await eventually('messages are sent one by one', async () => failures.length > 0 || undefined);
  await Promise.all(failures);
  isSlow = false;

  const roster = await hosts.roster(leader);
  const invitation = await eventually(
    'the fourth is invited',
    async () => {
      const answer = await roster.invite(fourth.name);
      return answer.kind === 'invited' ? answer : undefined;
    },
    INVITED_MS,
  );
  t.match(
    invitation.members,
    hosts.all.map(({ name }) => name),
  );
});
