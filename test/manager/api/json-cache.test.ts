import { type Test, test } from 'tap';
import { change, cluster } from '../../support/manager/manager-cluster.ts';
import { type Answer, type ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Body = Answer['body'];

/**
 * Fetches the lists of services and tasks, and asserts that each entry equals the separately
 * inspected object.
 */
async function compared(lab: ManagerLab, t: Test): Promise<Body[]> {
  const lists: Body[] = [];
  for (const table of ['services', 'tasks']) {
    const answer = await lab.get(`/${table}`);
    const alone = answer.body.map(async ({ ID }: Body) => (await lab.get(`/${table}/${ID}`)).body);
    t.same(answer.body, await Promise.all(alone), `${table} are the same in a list`);
    lists.push(answer.body);
  }
  return lists;
}

test('cached API list responses reflect changes to services, tasks and networks', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  t.same(await compared(lab, t), [[], []]);
  await lab.post('/networks/create', { Name: 'app' });
  await lab.post('/services/create', serviceSpec('web', 2, { networks: ['app'] }));
  await compared(lab, t);
  await lab.time.advance(10_000);
  const [[before]] = (await compared(lab, t)) as [Body[], Body[]];
  const { ContainerSpec } = before.Spec.TaskTemplate;
  await change(lab, 'web', { TaskTemplate: { ContainerSpec, Networks: [] } });
  const [[after]] = (await compared(lab, t)) as [Body[], Body[]];
  t.ok(after.Version.Index > before.Version.Index);
  await lab.time.advance(30_000);
  const shown = (tasks: Body[]): number =>
    tasks.filter(({ NetworksAttachments: [first] }) => first?.Network.Spec?.Name === 'app').length;
  const [, withNetwork] = (await compared(lab, t)) as [Body[], Body[]];
  t.equal(shown(withNetwork), 2, 'old tasks still show their network');
  const removed = await lab.call('DELETE', '/networks/app');
  t.equal(removed.status, 204);
  const [, without] = (await compared(lab, t)) as [Body[], Body[]];
  t.equal(shown(without), 0, 'unchanged tasks no longer show the deleted network');
  t.equal(without.length, withNetwork.length);
  agents[0]?.kill();
  await lab.time.advance(30_000);
  await compared(lab, t);
});

test('the API filters tasks by several services and by node', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  for (const name of ['a', 'b', 'c']) await lab.post('/services/create', serviceSpec(name, 2));
  await lab.time.advance(5_000);
  const found = async (filters: object): Promise<string[]> => {
    const query = encodeURIComponent(JSON.stringify(filters));
    const { body } = await lab.get(`/tasks?filters=${query}`);
    return body.map((task: Body) => `${task.Name.split('.').slice(0, 2).join('.')}`).sort();
  };
  t.same(await found({ service: ['a', 'c', 'a'] }), ['a.1', 'a.2', 'c.1', 'c.2']);
  const node = [agents[0]?.id ?? ''];
  t.equal((await found({ service: ['b'], node })).length, 1);
  t.same(await found({ service: ['b'], '_up-to-date': ['true'] }), ['b.1', 'b.2']);
});
