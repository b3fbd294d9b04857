// Tests `weft capture --since` and `--failed` on a real cluster. tshark reads the files.
import { execFile } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import { test } from 'tap';
import { eventually, type LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { runningTasks, vipOf } from '../../support/lab/services.ts';
import { fastPathIsOpen } from '../../support/traffic/established-flows.ts';

const MARKER = 'SECRETPAYLOAD';
const PINGS = 20;
/**
 * Transfer of 2 s. The recorder counts frames, and TCP merges the writes while an agent lags. Even
 * as superframes of 64 KiB, these bytes are many times the recorder's burst.
 */
const BULK = ['-N', '-l', '8000', '-b', '256M', '-n', '64M'];
const SEND_INTERVAL_MS = 100;
const STEP_MS = 120_000;
/** Time span of all captures. A slow machine needs more than a minute. */
const SINCE = ['--since', '10m'];
const FIELDS = {
  time: 'frame.time_epoch',
  interface: 'frame.interface_name',
  comment: 'frame.comment',
  captured: 'frame.cap_len',
  length: 'frame.len',
  ipHeader: 'ip.hdr_len',
  tcpHeader: 'tcp.hdr_len',
  flags: 'tcp.flags.str',
  port: 'tcp.dstport',
  type4: 'icmp.type',
  type6: 'icmpv6.type',
  sequence4: 'icmp.seq',
  sequence6: 'icmpv6.echo.sequence_number',
} as const;
type Packet = Readonly<Record<keyof typeof FIELDS, string>>;

async function tshark(file: string): Promise<readonly Packet[]> {
  const fields = Object.values(FIELDS).flatMap((field) => ['-e', field]);
  const { stdout } = await promisify(execFile)('tshark', ['-nr', file, '-T', 'fields', ...fields], {
    maxBuffer: 64 * 1024 * 1024,
  });
  const names = Object.keys(FIELDS);
  return stdout
    .split('\n')
    .filter(Boolean)
    .map((line) => Object.fromEntries(line.split('\t').map((text, at) => [names[at], text])));
}

/** Returns the interfaces that have each ping of `bytes`, by sequence number and in file order. */
function pathsOfPings(packets: readonly Packet[], network: string, bytes: number): string[] {
  const pings = packets.filter(
    (one) => one.interface.includes(`/${network}/`) && one.length === `${bytes}`,
  );
  const bySequence = Map.groupBy(pings, (one) => one.sequence4 || one.sequence6);
  bySequence.delete('');
  return Array.from(bySequence.values(), (all) => all.map((one) => one.interface).join(' '));
}

test('the recorder', { skip: !canMakeLab() && 'needs root', timeout: 600_000 }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 2);
  const [manager, worker] = cluster.agents as [LabAgent, LabAgent];
  // The encrypted network takes the userspace path.
  await manager.weft('network', 'create', '--ipv6', 'open');
  await manager.weft('network', 'create', '--ipv6', '--opt', 'encrypted', 'secret');
  const create = async (name: string, host: string, network: string, ...more: string[]) => {
    await manager.weft(
      ...['service', 'create', '--detach', '--name', name, '--runtime', 'process'],
      ...['--network', network, '--constraint', `node.hostname==${host}`, ...more],
      ...['--restart-condition', 'none', 'sleep', 'infinity'],
    );
    const [task] = await runningTasks(cluster, name, 1, STEP_MS);
    return task!;
  };
  const [web, db, vault] = await Promise.all([
    create('web', 'host1', 'open', '--network', 'secret'),
    create('db', 'host2', 'open', '--deny-from', 'web:22'),
    create('vault', 'host2', 'secret'),
  ]);
  const servers = { open: db, secret: vault };
  const ping = (address: string, ...flags: string[]) =>
    lab.exec(web.netns, ['ping', '-p', Buffer.from(MARKER).toString('hex'), ...flags, address]);
  const send = (protocol: string, address: string, port: number) =>
    lab.exec(web.netns, ['bash', '-c', `echo ${MARKER} >/dev/${protocol}/${address}/${port}; :`]);
  const capture = async (agent: LabAgent, name: string, ...args: string[]) => {
    const file = `${lab.folder}/${name}.pcapng`;
    const { stderr } = await agent.weft('capture', ...args, '-w', file);
    return { file, stderr, packets: await tshark(file) };
  };
  const { vip } = await vipOf(cluster, 'db', 'open');
  for (const { address, address6 } of [db, vault]) {
    for (const one of [address, address6]) await ping(one, '-c', '1', '-w', '60');
  }
  await fastPathIsOpen(cluster, STEP_MS);

  await t.test('keeps quiet flows whole beside a bulk flow, and no payload', async (t) => {
    const runs = Object.values(servers).map(async ({ netns, address, address6 }) => {
      await new Lines(lab.spawn(netns, ['iperf3', '-s', '-1', '--forceflush'])).until(/listening/);
      const count = ['-c', `${PINGS}`, '-i', '0.1', '-W', '30'];
      await Promise.all([
        lab.exec(web.netns, ['iperf3', '-c', address6, ...BULK]),
        ping(address, ...count, '-s', '100'),
        ping(address6, ...count, '-s', '200'),
      ]);
      for (const one of [address, address6]) {
        await ping(one, '-c', '1', '-W', '30', '-s', '4000'); // Fragments.
        await send('udp', one, 9); // The ICMP error quotes the datagram.
      }
    });
    await Promise.all(runs);
    await send('tcp', vip, 22);
    const { stdout } = await manager.weft('status', '--format', 'json');
    t.ok(JSON.parse(stdout).dataPlane.fastPath.entries > 0, 'the flows are on the fast path');

    const { file, stderr, packets } = await capture(worker, 'all', ...SINCE);
    t.equal(statSync(file).mode & 0o777, 0o600);
    t.match(stderr, /^host1: covers .*clock differs by at most/m);
    t.match(stderr, /^host2: omitted at least \d+ packets of heavy flows and floods$/m);
    t.match(stderr, `\n${packets.length} packets\n`);
    const times = packets.map(({ time }) => Number(time));
    t.same(
      times,
      times.toSorted((a, b) => a - b),
      'the packets are in the order of their times',
    );
    t.ok(Math.abs(Date.now() / 1_000 - times.at(-1)!) < 600, 'the times follow the wall clock');
    for (const network of Object.keys(servers)) {
      const path = ['host1/X/tasks', 'host2/X/peers', 'host2/X/tasks', 'host1/X/peers'];
      const expected = Array(PINGS).fill(path.join(' ').replaceAll('X', network));
      t.same(pathsOfPings(packets, network, 142), expected, `IPv4 pings on ${network}`);
      t.same(pathsOfPings(packets, network, 262), expected, `IPv6 pings on ${network}`);
      const bulk = packets.filter(
        (one) => one.interface === `host1/${network}/tasks` && one.port === '5201',
      );
      t.ok(bulk.some(({ comment }) => /^web\.1 > \w+\.1; sample after \d+ omitted/.test(comment)));
      t.equal(bulk.filter(({ flags }) => flags.includes('S')).length, 2, 'both SYNs of iperf3');
      t.ok(
        bulk.some(({ flags }) => /[FR]/.test(flags)),
        'the end of the transfer',
      );
    }
    t.ok(
      packets.some(({ type4 }) => type4 === '3'),
      'an ICMP error',
    );
    t.ok(
      packets.some(({ type6 }) => type6 === '1'),
      'an ICMPv6 error',
    );
    t.notOk(readFileSync(file).includes(MARKER.slice(0, 4)), 'no payload');
    const tcp = packets.filter(({ tcpHeader }) => tcpHeader !== '');
    t.same(
      tcp.filter(
        (one) => Number(one.captured) > 14 + Number(one.ipHeader || 40) + Number(one.tcpHeader),
      ),
      [],
      'TCP segments end with their header',
    );
    t.match(packets.filter(({ port }) => port === '22').at(-1), {
      interface: 'host1/open/tasks',
      comment: /^web\.1 > VIP of db; refused by rule db\/deny-from=web:22$/,
    });
  });

  await t.test('filters by network, service and node, and refuses unknown names', async (t) => {
    const filters = ['secret', '--service', 'vault', '--node', 'host2'];
    const { packets } = await capture(manager, 'some', ...SINCE, ...filters);
    const interfaces = new Set(packets.map((one) => one.interface));
    t.same([...interfaces].sort(), ['host2/secret/peers', 'host2/secret/tasks']);
    t.same(
      packets.filter(({ comment }) => !comment.includes('vault.1')),
      [],
    );
    t.match(
      await manager.refused('capture', ...SINCE, '--task', 'wbe.1'),
      'Cannot find the task "wbe.1"',
    );
  });

  await t.test('names the rule in a live capture', async (t) => {
    const live = capture(manager, 'live', 'open', '--task', 'web.1', '--count', '20');
    let isOver = false;
    void live.finally(() => (isOver = true)).catch(() => {});
    while (!isOver) await Promise.all([send('tcp', db.address6, 22), delay(SEND_INTERVAL_MS)]);
    const refused = (await live).packets.filter(({ port }) => port === '22');
    t.same(
      [...new Set(refused.map(({ comment }) => comment))],
      ['refused by rule db/deny-from=web:22'],
    );
  });

  await t.test(
    "keeps a failed task's packets across a restart, until the node leaves",
    async (t) => {
      const folder = `${worker.stateDirectory}/failed-task-packets`;
      await ping(db.address, '-c', '1', '-W', '30', '-s', '300');
      process.kill(db.pid, 'SIGKILL');
      const listed = await eventually(
        'the task is listed',
        async () => (await manager.list('capture', '--list-failed'))[0],
        STEP_MS,
      );
      t.match(listed, { taskId: db.id, task: 'db.1', service: 'db', node: 'host2' });
      t.same(
        readdirSync(folder).map((name) => statSync(`${folder}/${name}`).mode & 0o777),
        [0o600],
      );

      await Promise.all([manager.kill(), worker.kill()]);
      process.kill(vault.pid, 'SIGKILL');
      await worker.start();
      const failed = await capture(worker, 'failed', '--failed', 'db.1');
      t.same(pathsOfPings(failed.packets, 'open', 342), ['host2/open/peers host2/open/tasks']);
      t.same(
        failed.packets.filter(({ comment }) => !comment.includes('db.1')),
        [],
      );
      const after = await capture(worker, 'after', ...SINCE, 'secret');
      t.match(after.stderr, /^Node \S+ is missing: /m);
      t.equal(pathsOfPings(after.packets, 'secret', 142).length, PINGS, 'the rings survive');
      await worker.shows(/vault\.1/, 'capture', '--list-failed'); // It died while no agent ran.

      await worker.weft('leave', '--force');
      t.notOk(existsSync(folder));
    },
  );
});
