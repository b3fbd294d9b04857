import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { LeaderProxy, type LeaderProxyDeps } from '../../../src/node/manager/leader-proxy.ts';
import { FakeAgent } from '../../support/manager-agent.ts';
import { ManagerLab } from '../../support/manager-lab.ts';

/** The relay of a manager that leads, and knows all that was written before `head`. */
async function leader(t: Test, head: (lab: ManagerLab) => Promise<number>) {
  const lab = await ManagerLab.start({ isStateShared: true });
  t.teardown(() => lab.stop());
  const node = await FakeAgent.join(lab, 'alpha');
  const relay = new LeaderProxy({
    manager: lab.manager,
    state: { isShared: true, head: () => head(lab) } as LeaderProxyDeps['state'],
    terms: {} as LeaderProxyDeps['terms'], // it asks nobody
    trust: () => t.fail('it asks nobody') as never,
    log: SILENT_LOG,
  });
  const ask = async (nodeId = node.id): Promise<number> => {
    const peer = { kind: 'node', identity: { ...node.identity, nodeId } } as const;
    const request = new Request('http://manager/weft/v1/session');
    return (await relay.session(request, { peer })).status;
  };
  return { ask };
}

test('a node that is none is told so', async (t) => {
  const { ask } = await leader(t, async ({ manager }) => manager.state.revision);
  t.equal(await ask(), 200);
  t.equal(await ask('stranger'), 401);
});

test('a manager that was cut off tells no node that it is none', async (t) => {
  const { ask } = await leader(t, () => Promise.reject(new Error('no quorum')));
  t.equal(await ask('stranger'), 503);
});

test('nor does one that hears of other nodes only then', async (t) => {
  const { ask } = await leader(t, async (lab) => {
    await FakeAgent.join(lab, 'beta');
    return lab.manager.state.revision;
  });
  t.equal(await ask('stranger'), 503);
});
