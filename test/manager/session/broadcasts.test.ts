import { test } from 'tap';
import { cluster } from '../../support/manager/manager-cluster.ts';
import { serviceSpec } from '../../support/manager/manager-lab.ts';

test('in a burst of changes, a node gets its own tasks at once, and the other services together', async (t) => {
  const { lab, agents } = await cluster(t, 60);
  await lab.time.advance(1_000);
  const [busy, idle] = agents;
  const before = idle?.messages.length ?? 0;
  const task = { Placement: { Constraints: [`node.id==${busy?.id}`] } };
  for (let count = 1; count <= 3; count += 1) {
    await lab.post('/services/create', serviceSpec(`s${count}`, 1, { task }));
    await lab.time.advance(60);
    t.equal(busy?.assignments?.tasks.length, count);
    t.equal(busy?.assignments?.services.length, count);
    t.equal(idle?.assignments?.services.length, 1, 'the first change after a rest is not delayed');
  }
  await lab.time.advance(240);
  t.equal(idle?.assignments?.services.length, 3);
  t.equal(idle?.messages.length, before + 2);
});
