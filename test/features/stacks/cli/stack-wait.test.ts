// Tests the wait of `stack deploy` against a real manager, on a test clock.
import { type Test, test } from 'tap';
import type { LogRecord } from '../../../../src/protocol/session-protocol.ts';
import { weft } from '../../../cli/fake-agent.ts';
import { startRealManager } from '../../../cli/real-manager.ts';

/**
 * Starts a manager whose tasks obey their command: `crash SECONDS [TIMES]` exits after that time,
 * in its first TIMES starts, and `start SECONDS` needs that time to become healthy.
 */
async function start(t: Test) {
  async function* taskLogs(taskId: string): AsyncGenerator<LogRecord> {
    yield { timestampMs: 0, stream: 'stderr', line: `\x1b[2Jlast words of ${taskId}` };
  }
  const { lab, agent, socket } = await startRealManager(t, { deps: { taskLogs } });
  const starts = new Map<string, number>();
  agent.behaviour = ({ id, argv }) => {
    const [kind, seconds = '0', times = 'Infinity'] = argv;
    const count = (starts.get(argv.join()) ?? 0) + 1;
    starts.set(argv.join(), count);
    const later = (report: () => Promise<void>) =>
      lab.time.schedule(lab.time.nowMs() + Number(seconds) * 1_000, () => void report());
    if (kind === 'crash' && count <= Number(times)) {
      later(() => agent.reportState(id, 'failed', `exit after ${seconds}s`));
    }
    if (kind !== 'start') return ['running'];
    later(() => agent.reportState(id, 'running'));
    return ['starting'];
  };
  const deploy = async (services: object, flags: readonly string[] = [], isInteractive = false) => {
    const startMs = lab.time.nowMs();
    const result = await weft(undefined, ['stack', 'deploy', '-c', '-', ...flags, 'st'], {
      env: { WEFT_HOST: `unix://${socket}` },
      files: { '-': JSON.stringify({ 'x-weft-runtime': 'process', services }) },
      clock: lab.time,
      isInteractive,
    });
    const verdicts = result.stdout.match(/^verify: (?:\d|Service st_).*/gm) ?? [];
    return { ...result, verdicts, seconds: (lab.time.nowMs() - startMs) / 1_000 };
  };
  return { lab, agent, deploy };
}

const run = (command: string, deploy: object = {}) => ({ command, deploy });
const NOWHERE = { placement: { constraints: ['node.hostname==none'] } };

test('three broken services of five fail within 30 s, each with its reason', async (t) => {
  const { deploy } = await start(t);
  const result = await deploy({
    a: run('crash 0.1'),
    b: run('serve'),
    c: run('crash 3'),
    d: run('start 2'),
    e: run('serve', NOWHERE),
  });
  t.match(result.verdicts, [
    'st_a did not converge: task st_a.1 exits after every start: exit after 0.1s',
    'st_b converged',
    'st_c did not converge: task st_c.1 exits after every start: exit after 3s',
    'st_d converged',
    'st_e did not converge: task st_e.1 is pending: no suitable node',
  ]);
  t.match(result, { code: 1, stderr: /3 of 5 services failed: st_a, st_c, st_e\n$/ });
  t.equal(result.stderr.match(/last words of/g)?.length, 2);
  t.notOk(result.stderr.includes('\x1b'), 'a log cannot control the terminal');
  t.ok(result.seconds <= 30, `${result.seconds} s on the test clock`);
});

test('a task may fail while its database starts', async (t) => {
  const { deploy } = await start(t);
  t.match(await deploy({ twice: run('crash 0.1 2') }), { code: 0, stderr: /^$/ });
  const services = { db: run('start 40'), api: run('crash 0.1 9') };
  t.match(await deploy(services), { code: 0, stdout: 'st_api.1: exit after 0.1s' });
  const eager = run('crash 0.5 8', { restart_policy: { delay: '0s' } });
  t.match(await deploy({ eager }), { code: 0 }, 'quick restarts get the same time');
});

test('a service that crashes after its verification fails while others start', async (t) => {
  const { deploy } = await start(t);
  const { verdicts } = await deploy({ db: run('start 20'), late: run('crash 8') });
  t.match(verdicts, ['st_db converged', 'st_late did not converge']);
});

test('an unchanged stack returns at once, unless a service is crashing', async (t) => {
  const { lab, deploy } = await start(t);
  const sound = { a: run('serve'), b: run('serve') };
  t.equal((await deploy(sound)).seconds >= 5, true, 'new tasks are verified');
  const verdicts = ['verify: 2 services unchanged and converged'];
  t.has(await deploy(sound), { code: 0, seconds: 0.85, verdicts });
  const crashing = { ...sound, c: run('crash 12') };
  await deploy(crashing, ['--detach']);
  // The third task has then run for 7 s.
  await lab.time.advance(41_000);
  t.match(await deploy(crashing), { code: 1, stdout: /st_c is up to date.*st_c did not conv/s });
});

test('the update monitor is the time of the verification', async (t) => {
  const { deploy } = await start(t);
  const monitored = (monitor: string) => run('crash 7', { update_config: { monitor } });
  t.match(await deploy({ brief: monitored('1s') }), { code: 0 });
  t.match(await deploy({ long: monitored('10s') }), { code: 1 });
});

test('a short --wait-timeout is no success for a task that has failed', async (t) => {
  const { deploy } = await start(t);
  const result = await deploy({ a: run('crash 3') }, ['--wait-timeout', '10s']);
  t.match(result, { code: 1, stderr: /st_a.1 has exited: exit after 3s.*waiting after 10s/s });
  t.match(await deploy({ b: run('crash 1 8') }, ['--wait-timeout', '0']), { code: 0 });
});

test('a failing job fails the deployment, and a slow drain does not', async (t) => {
  const { lab, agent, deploy } = await start(t);
  const job = await deploy({ job: run('crash 1', { mode: 'replicated-job' }) }, ['--quiet']);
  t.match(job, { code: 1, stderr: /st_job did not converge: .*exit after 1s/, stdout: /job\n$/ });
  await deploy({ web: run('serve v1') }, ['--prune']);
  agent.stopsTasks = false;
  lab.time.schedule(lab.time.nowMs() + 45_000, () => {
    agent.stopsTasks = true;
    void agent.react();
  });
  const drained = await deploy({ web: run('serve v2') });
  t.has(drained, { code: 0, verdicts: ['verify: Service st_web converged'] });
});

test('a deployment does not repeat a failed job, but names the command for that', async (t) => {
  const { agent, deploy } = await start(t);
  const once = { mode: 'replicated-job', restart_policy: { condition: 'none' } };
  const services = { job: run('crash 1', once) };
  t.match(await deploy(services), { code: 1, stderr: 'exit after 1s' });
  agent.behaviour = () => ['running', 'complete'];
  const again = await deploy(services);
  t.match(again, { code: 1, stdout: 'st_job is up to date' });
  t.match(again.stderr, "runs again only with 'weft service update --force st_job'");
});

test('a rollback fails the deployment, and the previous file then succeeds', async (t) => {
  const { deploy } = await start(t);
  const guarded = { update_config: { failure_action: 'rollback' } };
  await deploy({ web: run('serve', guarded) });
  const bad = await deploy({ web: run('crash 3', guarded) }, [], true);
  t.match(bad, { code: 1, stdout: /st_web was rolled back: update rolled back .*after 3s\n$/ });
  const good = await deploy({ web: run('serve', guarded) });
  t.match(good, { code: 0, stdout: '1 service unchanged' });
  t.notMatch(good.stdout, /roll/, 'the earlier rollback is no news');
});

test('--wait-canary waits for any time, and fails if the canary does not stay', async (t) => {
  const { lab, deploy } = await start(t);
  const version = (name: string) => ({ web: { ...run(`serve ${name}`), 'x-weft-canary': '10%' } });
  await deploy(version('v1'));
  t.match(await deploy(version('v2'), ['--wait-canary', '--wait-timeout', '20s']), {
    code: 1,
    stderr: 'its canary awaits a decision',
  });
  const { body } = await lab.get('/services/st_web');
  const revert = async () => {
    const { Version } = (await lab.get('/services/st_web')).body;
    await lab.post(`/services/st_web/update?version=${Version.Index}`, body.PreviousSpec);
  };
  lab.time.schedule(lab.time.nowMs() + 310_000, () => void revert());
  t.match(await deploy(version('v2'), ['--wait-canary']), {
    code: 1,
    stderr: 'another update has replaced its canary',
  });
});

test("a wait says once that connections bypass a canary, and not after the canary's end", async (t) => {
  const { lab, agent, deploy } = await start(t);
  const version = (name: string) => ({
    web: { ...run(`serve ${name}`), 'x-weft-canary': '10%', 'x-weft-canary-time': '20s' },
  });
  await deploy(version('v1'));
  const report = async (good: number) => {
    const { ID: serviceId, UpdateStatus } = (await lab.get('/services/st_web')).body;
    const tasks = [{ taskId: UpdateStatus.Canary.TaskIDs[0], open: 0, good, failed: 0 }];
    const load = {
      serviceId,
      connections: 1,
      isUsed: true,
      isAwaited: false,
      isBypassed: true,
      tasks,
    };
    await agent.request('POST', '/weft/v1/load', { services: [load], serving: [] });
  };
  for (const good of [0, 1])
    lab.time.schedule(lab.time.nowMs() + 5_000 * (1 + good), () => void report(good));
  const { code, stdout } = await deploy(version('v2'), ['--wait-canary']);
  t.equal(code, 0);
  t.equal(stdout.match(/^st_web: canary: connections .* bypass the share/gm)?.length, 1);
  t.match((await lab.get('/services/st_web')).body.UpdateStatus.Message, 'bypass');
  t.notMatch((await deploy(version('v2'))).stdout, 'bypass');
});

test('a service that waits long for the others may still restart once', async (t) => {
  const { deploy } = await start(t);
  t.match(await deploy({ db: run('start 330'), late: run('crash 333 1') }), { code: 0 });
});

test('a wait outlasts a short absence of the leader, but not a long one', async (t) => {
  const { lab, deploy } = await start(t);
  const { api } = lab.manager;
  const serve = api.fetch;
  const leaveFor = (ms: number): void => {
    const fromMs = lab.time.nowMs() + 1_000;
    api.fetch = (...request) => {
      const awayMs = lab.time.nowMs() - fromMs;
      if (awayMs < 0 || awayMs > ms) return serve(...request);
      return Response.json({ message: 'no leader' }, { status: 503 });
    };
  };
  leaveFor(40_000);
  const short = await deploy({ a: run('start 2') });
  t.match(short, { code: 0, verdicts: [/Waiting|converged/] });
  t.ok(short.seconds > 40);
  leaveFor(600_000);
  t.match(await deploy({ b: run('start 2') }), { code: 1, stdout: 'cannot be watched: no leader' });
});
