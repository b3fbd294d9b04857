import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { threadsOf } from '../../../src/io/priority/process-threads.ts';
import { eventually, LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { doctor } from '../../support/lab/doctor-faults.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';

const OPTIONS = { skip: !canMakeLab() && 'needs root', timeout: 300_000 };
/** Script that prints its real-time level, policy, disk class and bias of the OOM killer. */
const OWN_PRIORITY =
  'echo $(cut -d" " -f40,41 /proc/$$/stat) $(ionice | cut -d: -f1) $(cat /proc/$$/oom_score_adj)';
const ORDINARY = '0 0 none 0';
/** Script that asks a DNS server for the name "web" at full speed. */
const QUERY_FLOOD = `
  const socket = require('node:dgram').createSocket('udp4');
  const query = Buffer.from('000101000001000000000000037765620000010001', 'hex');
  const send = () => {
    for (let count = 0; count < 100; count += 1) socket.send(query);
    setImmediate(send);
  };
  socket.connect(53, process.argv[1], send);`;

function levelOf(pid: number, threadId = pid): number {
  const stat = readFileSync(`/proc/${pid}/task/${threadId}/stat`, 'utf8');
  return Number(stat.split(') ')[1]!.split(' ')[37]);
}

function statusField(pid: number, name: string): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(status)?.[1]);
}

/** Returns the values of a metric by thread. */
async function perThread(lab: Lab, { host }: LabAgent, name: string) {
  const { stdout } = await lab.exec(host, ['curl', '-fsS', 'http://127.0.0.1:9477/metrics']);
  const lines = stdout.matchAll(new RegExp(`^${name}{thread="(.+)"} (.+)$`, 'gm'));
  return Object.fromEntries([...lines].map(([, thread, value]) => [thread, Number(value)]));
}

test('the agent and etcd have priority within limits, and tasks have none', OPTIONS, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const agent = new LabAgent(lab, lab.addHost('host1'), WEFT, { 'packet-threads': '2' });
  await agent.start();
  await agent.weft('init', '--ha');
  await agent.weft('network', 'create', '--subnet', '10.9.0.0/24', 'app');
  const [taskFile, checkFile] = [`${lab.folder}/task`, `${lab.folder}/check`];
  await agent.weft(
    ...['service', 'create', '--detach', '--name', 'web', '--runtime', 'process'],
    ...['--network', 'app', '--health-interval', '200ms'],
    ...['--health-cmd', `[ -s ${checkFile} ] || ${OWN_PRIORITY} >${checkFile}`],
    ...['sh', '-c', `${OWN_PRIORITY} >${taskFile}; exec sleep infinity`],
  );
  const cluster = { lab, agents: [agent], manager: agent };
  const [task] = await runningTasks(cluster, 'web', 1);
  const etcd = lab.pids(agent.host).find((pid) => threadsOf(pid)[0]?.name === 'etcd')!;
  const levels = (pid: number, name = /./) => {
    const threads = threadsOf(pid).filter((thread) => name.test(thread.name));
    return [...new Set(threads.map(({ id }) => levelOf(pid, id)))];
  };
  const lookUp = async () =>
    (await lab.exec(task!.netns, ['dig', '+short', '+tries=1', '@10.9.0.1', 'web'])).stdout;
  const allPromoted = () =>
    eventually('all threads have priority', async () => {
      await lookUp();
      const states = Object.values(await perThread(lab, agent, 'weft_thread_real_time'));
      return (states.length === 5 && states.every(Boolean)) || undefined;
    });

  await t.test('each kind of thread has its level', async (t) => {
    await allPromoted();
    t.same(levels(agent.pid, /weft-packets/), [3]);
    t.same(levels(agent.pid, /weft-dns/), [2]);
    t.same(levels(agent.pid, /MainThread|V8Worker|libuv/), [1]);
    t.same(levels(etcd), [1]);
    t.ok(statusField(agent.pid, 'VmLck') > 0, 'code is locked');
    // Some test machines let no process lower its score.
    const lowered = 'echo -900 >/proc/$$/oom_score_adj; cat /proc/$$/oom_score_adj';
    const { stdout: score } = await lab.exec(agent.host, ['sh', '-c', lowered]);
    t.equal(readFileSync(`/proc/${agent.pid}/oom_score_adj`, 'utf8'), score);
    const waits = await perThread(lab, agent, 'weft_thread_wait_seconds_total');
    t.same(Object.keys(waits), ['control', 'packets-0', 'packets-1', 'dns', 'etcd']);
    t.ok(waits.etcd! > 0, 'etcd has waited, at least at its start');
    t.same((await doctor(agent)).findings, []);
  });

  await t.test('tasks, their checks, commands and supervisors inherit nothing', async (t) => {
    t.equal(readFileSync(taskFile, 'utf8').trim(), ORDINARY);
    t.equal(readFileSync(checkFile, 'utf8').trim(), ORDINARY);
    const { stdout } = await agent.weft('service', 'exec', 'web', 'sh', '-c', OWN_PRIORITY);
    t.equal(stdout.trim(), ORDINARY);
    t.equal(statusField(task!.pid, 'VmLck'), 0);
    t.equal(levelOf(statusField(task!.pid, 'PPid')), 0);
  });

  await t.test('a flood of queries ends the priority, until it stops', async (t) => {
    const flood = lab.spawn(task!.netns, [process.execPath, '-e', QUERY_FLOOD, '10.9.0.1']);
    const isDemoted = async () => levels(agent.pid, /weft-(packets|dns)/).includes(0) || undefined;
    await t.resolves(eventually('a thread is ordinary', isDemoted));
    flood.kill('SIGKILL');
    await once(flood, 'exit');
    await t.resolves(allPromoted());
  });

  await t.test('the setting turns it off, also after a crash', async (t) => {
    await agent.kill();
    t.same(levels(etcd), [1]);
    await agent.start({ priority: 'off' });
    await eventually('etcd is ordinary', async () => levels(etcd).join() === '0' || undefined);
    t.match(await lookUp(), /^10\.9\.0\./);
    t.same(levels(agent.pid), [0]);
    t.equal(statusField(agent.pid, 'VmLck'), 0);
  });

  await t.test('etcd has no priority without an agent that limits it', async (t) => {
    await agent.stop();
    await agent.start();
    await allPromoted();
    await agent.stop();
    t.same(levels(etcd), [0]);
  });
});

test('a thread that polls in its event loop loses its priority', OPTIONS, (t) => {
  const module = (name: string) => import.meta.resolve(`../../../src/io/priority/${name}.ts`);
  const script = `
    import { ALLOWANCES, Governor } from '${module('governor')}';
    import { isRealTime, setPriorityState, THIS_THREAD } from '${module('real-time')}';
    setPriorityState({});
    new Governor(ALLOWANCES.dns).paceEachTurn();
    console.log(isRealTime(THIS_THREAD));
    const poll = () => (isRealTime(THIS_THREAD) ? setImmediate(poll) : console.log(false));
    poll();`;
  const options = { encoding: 'utf8', timeout: 30_000 } as const;
  const output = execFileSync(process.execPath, ['--input-type=module', '-e', script], options);
  t.equal(output, 'true\nfalse\n', 'and pacing does not keep the loop awake');
  t.end();
});

test('an agent works if the host refuses priority, and the doctor says so', OPTIONS, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const limited = ['setpriv', '--bounding-set=-sys_nice,-ipc_lock,-sys_resource'];
  const agent = new LabAgent(lab, lab.addHost('host1'), [...limited, process.execPath, WEFT]);
  await agent.start();
  await agent.weft('init');
  t.equal(levelOf(agent.pid), 0);
  t.match((await doctor(agent)).findings, [
    { severity: 'warning', code: 'priority-refused', text: /real-time priority \(EPERM\)/ },
  ]);
  await agent.stop();
  await agent.start({ priority: 'off' });
  const isQuiet = async () => (await doctor(agent)).findings.length === 0 || undefined;
  await t.resolves(eventually('the doctor finds nothing', isQuiet));
});

test('the doctor reports code that the host refuses to lock', OPTIONS, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const limited = ['prlimit', '--memlock=65536', 'setpriv', '--bounding-set=-ipc_lock'];
  const agent = new LabAgent(lab, lab.addHost('host1'), [...limited, process.execPath, WEFT]);
  await agent.start();
  await agent.weft('init');
  t.match((await doctor(agent)).findings, [{ code: 'priority-refused', text: /CAP_IPC_LOCK/ }]);
});
