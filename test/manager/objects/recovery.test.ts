import { type Test, test } from 'tap';
import { inventoryOf, lostChanges } from '../../../src/manager/objects/lost-changes.ts';
import {
  possibleRivals,
  RETURN_TIMEOUT_MS,
  sideFor,
} from '../../../src/manager/objects/recover-cluster.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

async function startLab(t: Test) {
  const lab = await ManagerLab.start({ isStateShared: true });
  t.teardown(() => lab.stop());
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager', { advertiseAddress: '192.0.2.1' });
  const beta = await FakeAgent.join(lab, 'beta', 'worker', { advertiseAddress: '192.0.2.2' });
  return { lab, alpha, beta };
}

async function restore({ manager }: ManagerLab): Promise<void> {
  manager.follow();
  await manager.recover({ kind: 'restore', hostname: 'gamma', revision: manager.state.revision });
  manager.lead();
}

test('a restored cluster waits longer for workers than for former managers to reconnect', async (t) => {
  const { lab, alpha, beta } = await startLab(t);
  await restore(lab);
  const states = () => [alpha, beta].map(({ id }) => lab.manager.state.find('nodes', id)?.state);
  await lab.time.advance(RETURN_TIMEOUT_MS);
  t.same(states(), ['down', 'unknown']);
  await lab.time.advance(60_000);
  t.same(states(), ['down', 'down']);
});

test('after a cluster recovery, a removed former manager can still learn of the recovery and of its own removal', async (t) => {
  const { lab, alpha, beta } = await startLab(t);
  await restore(lab);
  const { state } = lab.manager;
  t.same(possibleRivals(state), ['192.0.2.1:2377', '192.0.2.2:2377']);
  for (const { id } of [alpha, beta]) await lab.delete(`/nodes/${id}?force=1`);
  await restore(lab);
  t.same(possibleRivals(state), ['192.0.2.1:2377']);
  t.same(
    [alpha.id, beta.id, 'stranger'].map((id) => sideFor(state, id, []).isRemoved),
    [true, true, undefined],
  );
});

test("after a cluster recovery, former managers may list the cluster's objects, but workers may not", async (t) => {
  const { lab, alpha, beta } = await startLab(t);
  await restore(lab);
  const statuses: number[] = [];
  for (const peer of [alpha.peer, beta.peer, { kind: 'none' } as const]) {
    const request = new Request('http://manager/weft/v1/recovery/inventory');
    statuses.push((await lab.manager.sessionApi.fetch(request, { peer })).status);
  }
  t.same(statuses, [200, 403, 401]);
});

test('lostChanges() lists the changes made in the old cluster after a recovered cluster split off from it', async (t) => {
  const { lab } = await startLab(t);
  const { state } = lab.manager;
  for (const Name of ['kept', 'gone']) await lab.post('/configs/create', { Name, Data: 'eA==' });
  await lab.time.advance(1_000);
  await restore(lab);
  const shared = inventoryOf(state);
  const first = {
    kind: 'force',
    hostname: 'alpha',
    id: 'a',
    atMs: lab.time.epochMs() + 1,
    revision: state.revision,
  } as const;
  const recovered = {
    ...shared,
    recoveries: [...shared.recoveries, first, { ...first, id: 'b', revision: 1e6 }],
  };
  t.same(lostChanges(state, recovered), []);
  await lab.post('/configs/create', { Name: 'new', Data: 'eA==' });
  await lab.delete('/configs/gone');
  t.same(lostChanges(state, recovered), ['configs: new', 'removal of configs: gone']);
});

test("the leader refuses a session request that the node has already aborted, so the node's current session survives", async (t) => {
  const { lab, beta } = await startLab(t);
  const request = new Request('http://manager/weft/v1/session', { signal: AbortSignal.abort() });
  t.equal((await lab.manager.sessionApi.fetch(request, { peer: beta.peer })).status, 503);
});
