// Tests `weft trace` on real agents. The tasks' kernels verify the checksums of the traced packets.
import { test } from 'tap';
import type { Trace, TraceRequest } from '../../../src/protocol/messages/trace-messages.ts';
import { eventually, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  runningTasks,
  SERVER_COMMAND,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';

const CLOSED_PORT = 9;
/** Timeout of a reply that must arrive, even on a busy machine. */
const PATIENT_MS = 30_000;

const actionsOf = ({ steps }: Trace): string[] =>
  steps.map(({ node, action, packet, name }) => `${node} ${action} ${packet} ${name}`);

test('weft trace follows a packet through the cluster', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 2, [], undefined, { 'packet-threads': '2' });
  const { manager } = cluster;
  const worker = cluster.agents[1]!;
  const create = (name: string, host: string, ...flags: string[]) =>
    manager.weft(
      ...['service', 'create', '-d', '--name', name, '--runtime', 'process', '--network', 'app'],
      ...['--constraint', `node.hostname==${host}`, ...flags, ...SERVER_COMMAND],
    );
  await manager.weft('network', 'create', '--ipv6', 'app');
  await manager.weft('network', 'create', '--opt', 'encrypted', 'secret');
  await create('web', 'host1', '--network', 'secret');
  await create('db', 'host2', '--network', 'secret');
  await create('cache', 'host1', '--allow-from', 'db');
  await create('empty', 'host1', '--replicas', '0');
  const [web] = await runningTasks(cluster, 'web', 1);
  const [db] = await runningTasks(cluster, 'db', 1);
  const trace = async (request: Partial<TraceRequest>): Promise<Trace> => {
    const port = request.protocol === 'ping' ? {} : { port: ECHO_PORT };
    const defaults = {
      source: 'web.1',
      destination: 'db',
      protocol: 'tcp',
      network: 'app',
      ...port,
    };
    const body = { ...defaults, timeoutMs: PATIENT_MS, ...request };
    return (await worker.api.json('POST', '/weft/trace', { body })) as Trace;
  };
  const answered = (request: Partial<TraceRequest>): Promise<Trace> =>
    eventually(`an answer to ${JSON.stringify(request)}`, async () => {
      const result = await trace({ ...request, timeoutMs: 2_000 }).catch(() => undefined);
      return result?.outcome === 'answered' ? result : undefined;
    });

  const balanced = await answered({});
  t.same(actionsOf(balanced), [
    'host1 received SYN web.1',
    'host1 sent SYN host2',
    'host2 received SYN host1',
    'host2 sent SYN db.1',
    'host2 received SYN-ACK db.1',
    'host2 sent SYN-ACK host1',
    'host1 received SYN-ACK host2',
    'host1 sent SYN-ACK web.1',
  ]);
  const { vip } = await vipOf(cluster, 'db', 'app');
  t.same(
    balanced.steps.slice(0, 2).map(({ to }) => to),
    [`${vip}:${ECHO_PORT}`, `${db?.address}:${ECHO_PORT}`],
    'the steps show the choice of the backend',
  );
  t.same(actionsOf(await answered({ network: 'secret' })), actionsOf(balanced), 'encrypted');
  await answered({ source: 'db', destination: 'cache' });
  await answered({ destination: 'web' });

  const cases: readonly [Partial<TraceRequest>, Trace['outcome'], RegExp][] = [
    [{ destination: 'db.1' }, 'answered', /^db.1 answered with SYN-ACK after \d+ µs/],
    [{ destination: 'web' }, 'answered', /^web.1 answered with SYN-ACK/],
    [{ protocol: 'udp', port: UDP_PORT }, 'answered', /^db.1 answered with datagram/],
    [{ protocol: 'ping', destination: 'db.1' }, 'answered', /^db.1 answered with echo reply/],
    [{ protocol: 'ping' }, 'answered', /^Node host1 answered with echo reply/],
    [{ port: CLOSED_PORT }, 'closed', /^db.1 answered with RST: nothing listens/],
    [{ protocol: 'udp', port: CLOSED_PORT }, 'closed', /^db.1 answered with port unreachable/],
    [{ destination: 'cache' }, 'refused', /^Node host1 refused the SYN by the rule ".*cache/],
    [{ destination: 'cache.1', protocol: 'ping' }, 'refused', /refused the echo request/],
    [{ destination: 'empty' }, 'dropped', /no healthy task/],
    [{ destination: 'empty', protocol: 'udp' }, 'dropped', /no healthy task/],
  ];
  for (const ipv6 of [false, true]) {
    for (const [request, outcome, summary] of cases) {
      const named = JSON.stringify({ ...request, ipv6 });
      t.match(await trace({ ...request, ipv6 }), { outcome, summary, missing: [] }, named);
    }
  }
  t.match(await trace({ destination: vip.replace(/\d+$/, '200') }), { summary: /\(no-route\)/ });

  const { stdout } = await manager.weft('trace', 'web.1', `db:${ECHO_PORT}`, '--timeout', '30s');
  t.match(stdout, /^host2 +\d+ µs +delivered to db.1 +SYN +\S+ +\S+:7$/m);
  t.comment(stdout);
  await t.rejects(manager.weft('trace', 'web.1', 'cache:ping', '--timeout', '30s'), {
    code: 2,
    stdout: /refused the echo request by the rule/,
  });
  t.match(await manager.refused('trace', 'web', 'db', '--timeout', '1m'), /--timeout.*1ms to 30s/);
  t.match(await manager.refused('trace', 'web.2', 'db'), /Cannot find "web.2".*expected .*web\.1/);
  t.match(await manager.refused('trace', 'web', 'db:0'), /port from 1 to 65535/);
  t.match(await manager.refused('trace', 'empty', 'db'), /it has no task/);
  t.match(
    await manager.refused('trace', 'web', 'cache', '--network', 'secret'),
    /share no network/,
  );
  t.match(await manager.refused('trace', '-6', 'web', 'db', '--network', 'secret'), /only IPv4/);

  const drop = (netns: Parameters<Lab['exec']>[0], match: string) =>
    lab.exec(netns, [
      'nft',
      `add table inet test; add chain inet test in { type filter hook input priority 0; }; add rule inet test in ${match} drop`,
    ]);
  await drop(db?.netns ?? '', `tcp dport ${ECHO_PORT}`);
  const unanswered = await eventually('a packet that arrives', async () => {
    const result = await trace({ timeoutMs: 300 });
    return result.steps.length === 4 ? result : undefined;
  });
  t.match(unanswered, { outcome: 'unanswered', summary: /^db.1 received the SYN, and sent no/ });
  await drop(worker.host, 'udp dport 4789');
  t.match(await trace({ timeoutMs: 300, source: web?.address ?? '' }), {
    outcome: 'lost',
    summary: /^Node host1 sent the SYN to node host2, where it did not arrive/,
  });
});
