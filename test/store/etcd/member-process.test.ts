import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { killProcess } from '../../../src/io/process.ts';
import { EtcdError } from '../../../src/store/etcd/etcd-error.ts';
import { MemberProcess } from '../../../src/store/etcd/member-process.ts';
import { clearSpaceAlarm } from '../../../src/store/etcd/nospace-alarm.ts';
import { EtcdStore } from '../../../src/store/etcd.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { ETCD_MISSING, EtcdCluster } from '../../support/lab/etcd.ts';
import { type EtcdHost, EtcdHosts } from '../../support/lab/etcd-hosts.ts';

const skip = ETCD_MISSING;

/** Starts a host's member from a child process that then kills itself. Returns the PID of etcd. */
async function startAndDie({ place }: EtcdHost): Promise<number> {
  const source = import.meta.resolve('../../../src/store/etcd/etcd-member.ts');
  const code = `
    import { EtcdMember } from ${JSON.stringify(source)};
    const log = { debug() {}, info() {}, warn() {}, error() {} };
    const place = ${JSON.stringify(place)};
    const member = await EtcdMember.start({ ...place, start: { kind: 'new' }, log, onLost() {} });
    process.stdout.write(String(await member.pid()), () => process.kill(process.pid, 'SIGKILL'));
  `;
  const agent = spawn(process.execPath, ['--input-type=module', '-e', code], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  let text = '';
  agent.stdout.on('data', (chunk) => {
    text += chunk;
  });
  const [, signal] = await once(agent, 'close');
  if (signal !== 'SIGKILL') throw new Error('The agent was to be killed');
  return Number(text);
}

/** Lists the listening TCP sockets of a process (proc_net_tcp in the kernel's documentation). */
function listeningSockets(pid: number): string[] {
  const tables = ['tcp', 'tcp6'].map((name) => readFileSync(`/proc/${pid}/net/${name}`, 'utf8'));
  const lines = tables.flatMap((table) => table.split('\n').slice(1, -1));
  const fields = lines.map((line) => line.trim().split(/\s+/));
  const listening = fields.filter(([, , , state]) => state === '0A').map((all) => all[9]);
  const files = readdirSync(`/proc/${pid}/fd`).map((fd) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${fd}`);
    } catch {
      return ''; // The descriptor has closed, so it is not a listening socket.
    }
  });
  return files.filter((file) => listening.includes(/^socket:\[(\d+)\]$/.exec(file)?.[1]));
}

test('an etcd member outlives its agent and listens on no TCP port', { skip }, async (t) => {
  const hosts = await EtcdHosts.make(t, 1);
  const [host] = hosts.all as [EtcdHost];
  const pid = await startAndDie(host);
  const member = await host.start({ kind: 'resume' });
  t.equal(await member.pid(), pid, 'the next agent takes it over');
  t.same(listeningSockets(pid), []);
  const client = await hosts.client(host);
  const store = await EtcdStore.open({ client, prefix: '/', log: SILENT_LOG });
  await store.transact([], [{ kind: 'put', key: 'a', value: 1 }]);

  killProcess(pid);
  t.equal((await store.get('a'))?.value, 1, 'it is started again, and has its data');
  t.not(await member.pid(), pid);

  await store.close();
  await member.stop();
  t.equal(await member.pid(), undefined);
  await host.start({ kind: 'new' });
  t.equal((await (await hosts.roster(host)).list()).length, 1, 'existing data is reused');
  await host.erase();
  t.same(readdirSync(host.place.socketDirectory), []);
  t.notOk(existsSync(host.place.dataDirectory));
  const lost = { name: 'MemberError', detail: { code: 'MEMBER_DATA_LOST' } };
  await t.rejects(host.start({ kind: 'resume' }), lost);
  await hosts.close();
  t.notOk(existsSync(hosts.directory));
});

test('an etcd member’s log is rotated into at most two files of bounded size', {
  skip,
}, async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'weft-log-'));
  t.teardown(() => rmSync(directory, { recursive: true }));
  const process = new MemberProcess(join(directory, 'data'), 5_000);
  await process.start(directory, ['etcd', '--help']); // Prints about 15 KB.
  const log = await eventually('the last option is there', async () => {
    const text = await process.readLog();
    return text.includes('--force-new-cluster') ? text : undefined;
  });
  const old = readFileSync(join(directory, 'data/log.old'), 'utf8');
  for (const text of [log, old]) t.ok(text.length < 5_500 && text.endsWith('\n'));
});

test('clearSpaceAlarm() makes a full etcd database writable again', { skip }, async (t) => {
  const cluster = await EtcdCluster.start(t, 1, ['--quota-backend-bytes=2000000']);
  const client = await cluster.client(t);
  const [endpoint = ''] = client.endpoints;
  const write = async (): Promise<void> => {
    const put = { requestPut: { key: Buffer.from('key'), value: Buffer.alloc(200_000) } };
    await client.call('KV/Txn', { compare: [], success: [put], failure: [] });
  };
  const fill = async (): Promise<void> => {
    for (;;) await write();
  };
  const clear = () => clearSpaceAlarm(client, endpoint, () => false);
  t.equal(await clear(), false);
  await t.rejects(
    fill(),
    new EtcdError('NO_SPACE', 'etcd refuses it: mvcc: database space exceeded'),
  );
  t.equal(await clear(), true);
  await write();
  t.equal(await clear(), false);

  // Simulate the alarm of a member that was removed after it became full.
  const alarm = { memberID: '123', alarm: 'NOSPACE' } as const;
  await client.call('Maintenance/Alarm', { action: 'ACTIVATE', ...alarm });
  await t.rejects(write(), { message: /database space exceeded/ });
  t.equal(await clear(), true);
  await write();
});
