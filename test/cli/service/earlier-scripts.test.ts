// Tests WEFT_COMPAT against a real manager, on a test clock. test/releases/script.ts has the cases
// that do not depend on time.
import { type Test, test } from 'tap';
import { startFakeAgent, weft } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

/** Value of the setting in scripts from before the releases had numbers. */
const FIRST_SPELLING = 'da68d879';
const CREATE = 'service create --runtime process';

/** Starts a manager whose tasks obey `crash SECONDS [TIMES]`. Those of `true` complete. */
async function start(t: Test) {
  async function* taskLogs(): AsyncGenerator<never> {}
  const { lab, agent, socket } = await startRealManager(t, { deps: { taskLogs } });
  const starts = new Map<string, number>();
  agent.behaviour = ({ id, serviceId, argv: [kind, seconds, times = 'Infinity'] }) => {
    const count = (starts.get(serviceId) ?? 0) + 1;
    starts.set(serviceId, count);
    if (kind === 'crash' && count <= Number(times)) {
      const fail = () => void agent.reportState(id, 'failed', 'exit 3');
      lab.time.schedule(lab.time.nowMs() + Number(seconds) * 1_000, fail);
    }
    return kind === 'true' ? ['running', 'complete'] : ['running'];
  };
  const runWith =
    (WEFT_COMPAT: string) =>
    (line: string, services: object = {}) =>
      weft(undefined, line.split(' '), {
        env: { WEFT_HOST: `unix://${socket}`, WEFT_COMPAT },
        files: { '-': JSON.stringify({ 'x-weft-runtime': 'process', services }) },
        clock: lab.time,
      });
  return { lab, runWith, today: runWith(''), earlier: runWith('0.2.0') };
}

test('an earlier script neither verifies new tasks nor gives up after three failures', async (t) => {
  const { today, earlier } = await start(t);
  for (const command of ['crash 3', 'crash 0.1 8']) {
    t.has(await today(`${CREATE} ${command}`), { code: 1 }, command);
    t.has(await earlier(`${CREATE} ${command}`), { code: 0 }, command);
  }
  t.match(await earlier(`${CREATE} --wait-timeout 30s crash 0.1`), { code: 1, stderr: 'exit 3' });
});

test('an earlier script gets a warning for each rollback, and fails for a paused update', async (t) => {
  const { today, earlier } = await start(t);
  const deploy = 'stack deploy -c - st';
  const stack = (command: string, actionOfB = 'rollback') => ({
    a: { command, deploy: { update_config: { failure_action: 'rollback' } } },
    b: { command, deploy: { update_config: { failure_action: actionOfB } } },
  });
  await today(deploy, stack('serve'));
  t.match(await earlier(deploy, stack('crash 3')), {
    code: 0,
    stdout: /(st_[ab]:\n.*\nverify: Service rolled back to its previous spec\n){2}$/,
    stderr: /^(Warning: the update of service st_[ab] failed and was rolled back: .*exit 3\n){2}$/,
  });
  const failed = await today(deploy, stack('crash 2'));
  t.match(failed, {
    code: 1,
    stdout: /previous spec\n(verify: Service st_[ab] was rolled .*\n){2}$/,
  });
  const paused = await earlier(deploy, stack('crash 1', 'pause'));
  t.match(paused, { code: 1, stderr: /1 of 2 services failed: st_b\n$/ });
  t.notMatch(failed.stdout + paused.stdout, 'Service converged');
});

test("the header hides a job's earlier runs, but no other history", async (t) => {
  const { lab, today } = await start(t);
  await today(`${CREATE} --name job --mode replicated-job true`);
  await today(`${CREATE} --name web serve`);
  for (const name of ['job', 'job', 'web']) await today(`service update --force ${name}`);
  const list = async (value: string) =>
    await lab.manager.api.request('/tasks', { headers: { 'weft-compat': value } });
  const runs = async (value: string) =>
    ((await (await list(value)).json()) as { JobIteration?: { Index?: number } }[])
      .map(({ JobIteration }) => (JobIteration ? `run ${JobIteration.Index ?? 0}` : 'web'))
      .sort();
  t.strictSame(await runs(''), ['run 0', 'run 1', 'run 2', 'web', 'web']);
  t.strictSame(await runs('0.2.0'), ['run 2', 'web', 'web']);
  t.strictSame(await runs(FIRST_SPELLING), ['run 2', 'web', 'web']);
  t.match(await (await list('1')).json(), { message: 'Weft-Compat "1": expected 0.2.0' });
});

test('the variable keeps its first spelling', async (t) => {
  const { runWith } = await start(t);
  t.has(await runWith(FIRST_SPELLING)(`${CREATE} crash 3`), { code: 0 });
});

test('the command line sends the spelling that every agent accepts', async (t) => {
  for (const WEFT_COMPAT of ['0.2.0', FIRST_SPELLING]) {
    const sent = new Set<unknown>();
    const agent = await startFakeAgent(t, { 'GET /services': [] }, ({ headers }) => {
      sent.add(headers['weft-compat']);
    });
    await weft(agent, ['service', 'ls', '--quiet'], { env: { WEFT_COMPAT } });
    t.strictSame([...sent], [FIRST_SPELLING], WEFT_COMPAT);
  }
});

test('an unknown release is refused before any change', async (t) => {
  const { lab, runWith } = await start(t);
  const stderr = 'Cannot use WEFT_COMPAT "yes": expected 0.2.0, or no value';
  t.match(await runWith('yes')(`${CREATE} serve`), { code: 1, stderr });
  t.strictSame((await lab.get('/services')).body, []);
});
