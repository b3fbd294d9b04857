import { type Test, test } from 'tap';
import { LeaderProxy, type LeaderProxyDeps } from '../../../src/host/manager/leader-proxy.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

/** Starts a leader's proxy. `head` stands in for reading the store's latest revision. */
async function leader(t: Test, head: (lab: ManagerLab) => Promise<number>) {
  const lab = await ManagerLab.start({ isStateShared: true });
  t.teardown(() => lab.stop());
  const node = await FakeAgent.join(lab, 'alpha');
  const proxy = new LeaderProxy({
    manager: lab.manager,
    state: { isShared: true, head: () => head(lab) } as LeaderProxyDeps['state'],
    election: {} as LeaderProxyDeps['election'], // A leader forwards nothing.
    roundTripOf: () => 0,
    trust: () => t.fail('a leader must not forward requests') as never,
  });
  const ask = async (nodeId = node.id): Promise<number> => {
    const peer = { kind: 'node', identity: { ...node.identity, nodeId } } as const;
    const request = new Request('http://manager/weft/v1/session');
    return (await proxy.session(request, { peer })).status;
  };
  return { ask };
}

test('the leader responds with 401 to an unknown node', async (t) => {
  const { ask } = await leader(t, async ({ manager }) => manager.state.revision);
  t.equal(await ask(), 200);
  t.equal(await ask('stranger'), 401);
});

test('a leader without a quorum responds with 503, not 401, to an unknown node', async (t) => {
  const { ask } = await leader(t, () => Promise.reject(new Error('no quorum')));
  t.equal(await ask('stranger'), 503);
});

test('the leader responds to an unknown node with 503, not 401, if the node list changes during the request', async (t) => {
  const { ask } = await leader(t, async (lab) => {
    await FakeAgent.join(lab, 'beta');
    return lab.manager.state.revision;
  });
  t.equal(await ask('stranger'), 503);
});
