import { type Test, test } from 'tap';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import {
  type Answer,
  type LabOptions,
  ManagerLab,
  serviceSpec,
} from '../../support/manager/manager-lab.ts';

const PASSWORD = 'correct-horse';
const GOLANG = { Name: 'golang' };

async function start(t: Test, options: LabOptions = {}): Promise<FakeAgent> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  await lab.post('/secrets/create', { Name: 'password', Data: btoa(PASSWORD) });
  return await FakeAgent.join(lab, 'alpha');
}

/** Creates a service with the secret `password` and a templated config of the service's name. */
async function deploy(lab: ManagerLab, Name: string, text: string, replicas = 1): Promise<void> {
  const config = await lab.post('/configs/create', { Name, Data: btoa(text), Templating: GOLANG });
  const SecretID = (await lab.get('/secrets/password')).body.ID;
  const ContainerSpec = {
    Command: ['/bin/server'],
    Secrets: [{ SecretID, SecretName: 'password', File: { Name: 'password' } }],
    Configs: [{ ConfigID: config.body.ID, ConfigName: Name, File: { Name: '/out' } }],
  };
  await lab.post('/services/create', serviceSpec(Name, replicas, { task: { ContainerSpec } }));
  await lab.time.advance(1_000);
}

/** Returns the data of `/out` for each running task of an agent, sorted. */
function outputs({ running, assignments }: FakeAgent): string[] {
  const ids = running.map(({ files }) => files?.find(({ path }) => path === '/out')?.contentId);
  return ids
    .map((id) => atob(assignments?.contents?.find((one) => one.id === id)?.data ?? ''))
    .sort();
}

async function rejected(lab: ManagerLab): Promise<Answer['body'][]> {
  const { body } = await lab.get('/tasks');
  return body.filter((task: Answer['body']) => task.Status.State === 'rejected');
}

test('each task gets its own result, and the store and the API never hold a result', async (t) => {
  const alpha = await start(t);
  const { lab } = alpha;
  const beta = await FakeAgent.join(lab, 'beta');
  const text = '{{.Node.Hostname}} {{len .Task.Slot}} {{secret "password"}}';
  await deploy(lab, 'web', text, 4);
  for (const agent of [alpha, beta]) {
    t.same(outputs(agent), Array(2).fill(`${agent.hostname} 1 ${PASSWORD}`));
    t.equal(agent.assignments?.contents?.length, 3, 'the secret and two results');
    t.notOk(JSON.stringify(agent.messages).includes(btoa(text)), 'no node gets the template');
  }
  const stored = JSON.stringify(await lab.store.list(''));
  for (const part of [PASSWORD, btoa(`alpha 1 ${PASSWORD}`)]) t.notOk(stored.includes(part));
  t.equal((await lab.get('/configs/web')).body.Spec.Data, btoa(text));
});

test('a new leader sends the same results, even after the node has changed its name', async (t) => {
  const agent = await start(t);
  await deploy(agent.lab, 'web', '{{.Node.Hostname}}-{{.Task.Slot}}', 2);
  await agent.report([], { description: describeHost('renamed') });
  const before = agent.assignments?.contents;
  agent.kill();
  await agent.lab.restartManager();
  await agent.connect();
  t.same(outputs(agent), ['alpha-1', 'alpha-2']);
  t.same(agent.assignments?.contents, before);
});

test('a template that fails for one task rejects only that task, once per restart delay', async (t) => {
  const agent = await start(t);
  const { lab } = agent;
  await deploy(lab, 'web', '{{if eq .Task.Slot "2"}}{{config "none"}}{{end}}{{.Task.Slot}}', 3);
  t.same(outputs(agent), ['1', '3']);
  t.match(await rejected(lab), [{ Slot: 2, Status: { Err: /config target none not found$/ } }]);
  t.equal((await rejected(lab)).length, 1);
  await lab.time.advance(5_000);
  t.equal((await rejected(lab)).length, 2);
  t.notMatch(JSON.stringify(agent.messages), '"slot":2', 'the node never learns of the task');
  await lab.delete('/services/web');
  await lab.time.advance(1_000);
  t.same((await lab.get('/tasks')).body, []);
});

test('an update to a failing template rolls back', async (t) => {
  const agent = await start(t);
  const { lab } = agent;
  const specOf = (value: string) =>
    serviceSpec('web', 2, {
      task: { ContainerSpec: { Command: ['/bin/server'], Env: [`A=${value}`] } },
      UpdateConfig: { Parallelism: 1, FailureAction: 'rollback' },
    });
  await lab.post('/services/create', specOf('{{print .Task.Slot}}'));
  await lab.time.advance(1_000);
  const { Version } = (await lab.get('/services/web')).body;
  // The trial at the API uses a longer host name than `alpha`.
  await lab.post(
    `/services/web/update?version=${Version.Index}`,
    specOf('{{slice .Node.Hostname 0 9}}'),
  );
  await lab.time.advance(30_000);
  t.match(await rejected(lab), [{ Status: { Err: /^expanding env failed: .* out of range: 9$/ } }]);
  t.equal((await lab.get('/services/web')).body.UpdateStatus.State, 'rollback_completed');
  t.same(agent.running.flatMap(({ env }) => env).sort(), ['A=1', 'A=2']);
});

test('the error of a template never quotes a secret', async (t) => {
  const { lab } = await start(t);
  const actions = [
    'range $s}}{{end',
    '$s.Field',
    'eq $s 1',
    'index $s $s',
    'slice $s $s',
    'secret $s',
    'config $s',
    '1 | $s',
    'index 1 $s',
    'printf "%*d" $s 1',
  ];
  for (const [index, action] of actions.entries()) {
    await deploy(lab, `web${index}`, `{{$s := secret "password"}}{{${action}}}`);
  }
  const tasks = await rejected(lab);
  t.equal(new Set(tasks.map(({ ServiceID }) => ServiceID)).size, actions.length);
  t.notMatch(JSON.stringify(tasks), PASSWORD);
});

test('templates that would take long or fill the memory reject their tasks', async (t) => {
  const agent = await start(t);
  const big = '{{$a := printf "%999999d" 1}}';
  const texts = [
    '{{range 1000000000}}{{end}}',
    '{{define "x"}}{{template "x"}}{{template "x"}}{{end}}{{template "x"}}',
    `{{define "x"}}${'{{if 1}}'.repeat(95)}{{template "x"}}${'{{end}}'.repeat(95)}{{end}}{{template "x"}}`,
    '{{$a := "a"}}{{range 40}}{{$a = print $a $a}}{{end}}',
    `${big}{{range 1000}}{{$b := html $a}}{{end}}`,
    `${big}{{join $a ${'"" '.repeat(400)}}}`,
    `${big}{{printf "${'%.1[1]s'.repeat(10_000)}" $a}}`,
    `{{printf "${'%999999[1]d'.repeat(400)}" 1}}`,
    `{{print ${'1 '.repeat(400_000)}}}`,
    '{{block "a" .}}'.repeat(20_000),
    '{{$a := 1}}'.repeat(1_000),
  ];
  for (const [index, text] of texts.entries()) {
    await deploy(agent.lab, `web${index}`, text);
    t.equal((await rejected(agent.lab)).length, 1, text.slice(0, 60));
    await agent.lab.delete(`/services/web${index}`);
  }
  await deploy(agent.lab, 'fine', '{{.Task.Slot}}');
  t.same(outputs(agent), ['1']);
});

test('the largest config can read the largest secret, and both may be binary', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha');
  const bytes = (length: number) =>
    Buffer.from(Uint8Array.from({ length }, (_, at) => at * 7)).toString('latin1');
  const [secret, text] = [bytes(500 * 1024 - 1), bytes(1_000 * 1024 - 22)];
  await lab.post('/secrets/create', { Name: 'password', Data: btoa(secret) });
  await deploy(lab, 'web', `{{secret "password"}}${text}`);
  t.ok(outputs(agent)[0] === secret + text);
});

test('a node gets no more rendered data than its session can carry', async (t) => {
  const agent = await start(t);
  await deploy(agent.lab, 'web', '{{printf "%999999s" .Task.Slot}}', 26);
  t.equal(agent.running.length, 25);
  t.match(await rejected(agent.lab), [
    { Status: { Err: /node alpha: .* expected 33554432 at most/ } },
  ]);
});

test('a node gets no more costly templates than the leader can render at once', async (t) => {
  const agent = await start(t);
  await deploy(agent.lab, 'web', '{{range 240000}}{{end}}', 11);
  t.equal(agent.running.length, 10);
  t.match(await rejected(agent.lab), [
    { Status: { Err: /node alpha: .* steps, expected 2500000 at most/ } },
  ]);
});

test('a cluster never has both templates and a manager of an older weft', async (t) => {
  const worker = await start(t, { isStateShared: true });
  const { lab } = worker;
  const withoutFeatures = (name: string) => ({
    description: { ...describeHost(name), features: [] },
  });
  await worker.report([], withoutFeatures('alpha'));
  await FakeAgent.join(lab, 'first', 'manager');
  const older = await FakeAgent.join(lab, 'older', 'manager', withoutFeatures('older'));
  const create = (Name: string, Hostname: string) =>
    lab.post(
      '/services/create',
      serviceSpec(Name, 1, { task: { ContainerSpec: { Command: ['x'], Hostname } } }),
    );
  const refusal = { status: 400, body: { message: 'node older runs an older weft' } };
  t.match(
    await lab.post('/configs/create', { Name: 'a', Data: 'eA==', Templating: GOLANG }),
    refusal,
  );
  t.match(await create('full', '{{print .Task.Slot}}'), refusal);
  t.equal((await create('plain', '{{ .Task.Slot }}{{index .Service.Labels "a"}}')).status, 201);

  await older.report([], { description: describeHost('older') });
  t.equal((await create('full', '{{print .Task.Slot}}')).status, 201);
  const { Version, Spec } = (await lab.get(`/nodes/${worker.id}`)).body;
  const promoted = await lab.post(`/nodes/${worker.id}/update?version=${Version.Index}`, {
    ...Spec,
    Role: 'manager',
  });
  t.match(promoted.body.message, /Cannot add a manager .* service full: node alpha runs an older/);
  await t.rejects(
    FakeAgent.join(lab, 'late', 'manager', withoutFeatures('late')),
    /node late runs an older weft/,
  );
});
