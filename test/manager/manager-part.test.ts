import { type Test, test } from 'tap';
import { PARTS } from '../../src/features/manager-parts.ts';
import type { ManagerPart } from '../../src/manager/manager-part.ts';
import { createService } from '../../src/manager/objects/services.ts';
import { Draft } from '../../src/manager/state/state-writer.ts';
import { invalid } from '../../src/protocol/http/manager-error.ts';
import { describeHost, FakeAgent } from '../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../support/manager/manager-lab.ts';

async function start(t: Test, ...parts: readonly ManagerPart[]): Promise<ManagerLab> {
  const lab = await ManagerLab.start({ deps: { parts } });
  t.teardown(() => lab.stop());
  return lab;
}

test('a manager without parts runs services', async (t) => {
  const lab = await start(t);
  await FakeAgent.join(lab, 'one');
  t.match(await lab.post('/services/create', serviceSpec('web', 2)), { status: 201 });
  await lab.time.advance(1_000);
  t.match((await lab.get('/tasks')).body, { length: 2, 0: { NodeID: String } });
});

test("a part's refusal undoes what another part has allocated", async (t) => {
  const lab = await start(t, ...PARTS);
  const refusing: ManagerPart = {
    name: 'refusing',
    verify(view) {
      throw invalid([...view.all('networks')].map(({ name }) => name).join());
    },
  };
  const draft = new Draft(lab.manager.state);
  const Labels = { 'weft.http': 'a.test:80' };
  const spec = { Name: 'web', Labels, TaskTemplate: { ContainerSpec: { Image: 'nginx' } } };
  const context = { random: lab.random, nowMs: 0, heldPorts: new Set<never>() };
  t.throws(() => createService(draft, spec, { ...context, rules: [...PARTS, refusing] }), {
    message: 'ingress,weft-http',
  });
  t.equal(draft.size, 0);
});

test('a part learns the record before each change, and what a rollback restores', async (t) => {
  const seen: unknown[] = [];
  const lab = await start(t, {
    name: 'watching',
    admit(_, spec, before, { isRequested, restored }) {
      const versions = [spec, before?.spec, restored?.spec].map((one) => one?.Labels?.version);
      seen.push([...versions, isRequested]);
      return {};
    },
  });
  const specOf = (version: string) =>
    serviceSpec('web', 0, { Labels: { 'weft.runtime': 'process', version } });
  await lab.post('/services/create', specOf('a'));
  for (const rollback of ['none', 'previous']) {
    const { Index } = (await lab.get('/services/web')).body.Version;
    await lab.post(`/services/web/update?version=${Index}&rollback=${rollback}`, specOf('b'));
  }
  t.strictSame(seen, [
    ['a', undefined, undefined, true],
    ['b', 'a', undefined, true],
    ['a', 'b', 'a', false],
  ]);
});

test('a feature in use keeps an older worker out only if the part says so', async (t) => {
  const use = { feature: 'multicast', user: 'groups' } as const;
  const older = { description: { ...describeHost('old'), features: [] } };
  const open = await start(t, { name: 'open', inUse: () => [use] });
  await t.resolves(FakeAgent.join(open, 'old', 'worker', older));
  const joinRefusal = 'that has groups';
  const closed = await start(t, { name: 'closed', inUse: () => [{ ...use, joinRefusal }] });
  await t.rejects(FakeAgent.join(closed, 'old', 'worker', older), {
    message: 'Cannot join a cluster that has groups: node old runs an older weft',
  });
});
