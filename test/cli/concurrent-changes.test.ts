import { test } from 'tap';
import { FakeAgent } from '../support/manager/manager-agent.ts';
import { Refusal, startFakeAgent, weft } from './fake-agent.ts';
import { startRealManager } from './real-manager.ts';

const DEPLOY = 'stack deploy -d -c stack.yml st';
const STACK = 'services: {web: {image: a}}';
const CHANGED = 'it was changed meanwhile, check it and run the command again';

test('concurrent CLI updates to different fields of an object all take effect', async (t) => {
  const { lab, must, beforeNextWrite } = await startRealManager(t);
  await must('service create -d --name web a');
  const variables = ['A=1', 'B=2', 'C=3', 'D=4'];
  beforeNextWrite(() =>
    Promise.all(variables.map((each) => must(`service update -d --env-add ${each} web`))),
  );
  await must('service scale -d web=3');
  const { Spec } = (await lab.get('/services/web')).body;
  t.same(Spec.TaskTemplate.ContainerSpec.Env.sort(), variables);
  t.equal(Spec.Mode.Replicated.Replicas, 3);

  await FakeAgent.join(lab, 'beta');
  beforeNextWrite(() => must('node update --label-add a=1 beta'));
  await must('node promote beta');
  beforeNextWrite(() => must('node update --availability drain beta'));
  await must('node update --label-add b=2 beta');
  t.match((await lab.get('/nodes/beta')).body.Spec, {
    Role: 'manager',
    Availability: 'drain',
    Labels: { a: '1', b: '2' },
  });
});

test('a CLI update does not overwrite a concurrent change by another client', async (t) => {
  const { lab, run, must, beforeNextWrite } = await startRealManager(t);
  await must(DEPLOY, STACK);
  for (const [ours, theirs] of [
    ['service scale -d st_web=2', 'service scale -d st_web=3'],
    ['service update -d --env-add A=1 st_web', 'service update -d --env-add A=2 st_web'],
    ['service rollback -d st_web', 'service rollback -d st_web'],
    [DEPLOY, 'service scale -d st_web=4'],
  ] as const) {
    let expected: unknown;
    beforeNextWrite(async () => {
      await must(theirs);
      expected = (await lab.get('/services/st_web')).body.Spec;
    });
    t.match(await run(ours, STACK), {
      code: 1,
      stderr: `weft: Cannot update service st_web: ${CHANGED}\n`,
    });
    t.same((await lab.get('/services/st_web')).body.Spec, expected);
  }
  beforeNextWrite(() => must('update --host-reach off'));
  t.match((await run('update --cert-expiry 5h')).stderr, `the cluster: ${CHANGED}`);
});

test("a CLI update succeeds if the object's version increased meanwhile but the spec did not change", async (t) => {
  const { lab, must, beforeNextWrite } = await startRealManager(t);
  await must(DEPLOY, STACK);
  const raiseVersion = async (): Promise<void> => {
    const { ID, Version } = (await lab.get('/services/st_web')).body;
    const { entries } = await lab.store.list(`services/${ID}`);
    await lab.store.transact(
      [],
      entries.map(({ key, value }) => ({ kind: 'put', key, value })),
    );
    await lab.restartManager();
    t.not((await lab.get('/services/st_web')).body.Version.Index, Version.Index);
  };
  for (const line of [DEPLOY, 'service rollback -d st_web']) {
    beforeNextWrite(raiseVersion);
    await must(line, 'services: {web: {image: b}}');
  }
  t.equal(
    (await lab.get('/services/st_web')).body.Spec.TaskTemplate.ContainerSpec.Image,
    'a:latest',
  );
  beforeNextWrite(() => must('join-token -q --rotate worker'));
  await must('update --host-reach off');
});

test('when two `stack deploy` commands race to create a stack, the loser fails without removing the stack', async (t) => {
  const { lab, run, must, beforeNextWrite } = await startRealManager(t);
  beforeNextWrite(() => must(DEPLOY, STACK));
  t.match(await run(DEPLOY, STACK), { code: 1, stderr: 'stack st: it was changed meanwhile' });
  t.equal((await lab.get('/services/st_web')).status, 200);
});

test('a CLI update gives up after repeated version conflicts', async (t) => {
  const agent = await startFakeAgent(t, {
    'GET /nodes/n': (times: number) => ({ ID: 'n', Spec: { Labels: { count: `${times}` } } }),
    'POST /nodes/n/update': new Refusal(409, 'update out of sequence'),
    'GET /services/s': { ID: 's' },
    'POST /services/s/update': new Refusal(409, 'update out of sequence'),
  });
  t.match(await weft(agent, ['node', 'promote', 'n']), { code: 1, stderr: CHANGED });
  t.match(await weft(agent, ['service', 'rollback', 's']), { code: 1, stderr: CHANGED });
});
