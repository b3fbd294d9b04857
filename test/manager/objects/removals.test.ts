import { type Test, test } from 'tap';
import type { InitGossipOptions } from '../../../src/manager/objects/init-cluster.ts';
import { GOSSIP_KEYS_KEY } from '../../../src/manager/state/record-keys.ts';
import type { Peer } from '../../../src/protocol/pki/node-identity.ts';
import type { ClusterSide } from '../../../src/protocol/recovery.ts';
import { FakeAgent, joinRequest } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

async function start(t: Test, gossip: InitGossipOptions = {}) {
  const lab = await ManagerLab.start({ cluster: { gossip: { encryption: true, ...gossip } } });
  t.teardown(() => lab.stop());
  const join = async (name: string): Promise<FakeAgent> => {
    const agent = await FakeAgent.join(lab, name);
    agent.confirmsKeys = true;
    await agent.react();
    return agent;
  };
  const remove = ({ id }: FakeAgent) => lab.delete(`/nodes/${id}?force=1`);
  return { lab, remove, a: await join('a'), b: await join('b'), c: await join('c') };
}

function keysOf({ assignments }: FakeAgent): string[] {
  return assignments?.gossipKeys?.keys.map(({ id }) => id) ?? [];
}

test('no removed node has a remaining key, whenever the second removal comes', async (t) => {
  for (const delayMs of [0, 60, 120, 180, 240, 2_000]) {
    const { lab, remove, a, b, c } = await start(t);
    await remove(b);
    await lab.time.advance(delayMs);
    await remove(c);
    await lab.time.advance(3_000);
    t.same(a.assignments?.bannedNodeIds, [b.id, c.id]);
    t.equal(keysOf(a).length, 1);
    t.notOk([...keysOf(b), ...keysOf(c)].includes(keysOf(a)[0]!), `after ${delayMs} ms`);
    t.equal(lab.manager.state.get(GOSSIP_KEYS_KEY)?.stepSinceMs, undefined);
  }
});

test('the old key stays in use while a node is away, also under the next leader', async (t) => {
  const { lab, remove, a, b, c } = await start(t);
  const [old] = keysOf(a);
  lab.livingHosts.add(lab.manager.state.find('nodes', b.id)!.advertiseAddress);
  await b.request('POST', '/weft/v1/restart', {});
  b.kill();
  await remove(c);
  await lab.time.advance(45_000);
  await lab.restartManager();
  await a.connect();
  await lab.time.advance(45_000);
  t.equal(keysOf(a)[0], old);
  await b.connect();
  await lab.time.advance(3_000);
  t.same(keysOf(b), keysOf(a));
  t.notOk(keysOf(a).includes(old!));
});

test('a removal leaves plaintext gossip and manually rotated keys alone', async (t) => {
  for (const gossip of [{ encryption: false }, { keyRotationMs: 0 }]) {
    const { lab, remove, a, b } = await start(t, gossip);
    const before = keysOf(a);
    await remove(b);
    await lab.time.advance(3_000);
    t.same([keysOf(a), a.assignments?.bannedNodeIds], [before, [b.id]]);
  }
});

test('only a record makes a node removed, and an unknown node rejoins with its ID', async (t) => {
  const { lab, remove, a, b, c } = await start(t);
  await remove(b);
  await c.request('POST', '/weft/v1/leave');
  const reverted = await lab.restored();
  t.teardown(() => reverted.stop());
  const late = await FakeAgent.join(lab, 'late');
  const standing = async (peer: Peer) => {
    const answer = await reverted.manager.sessionApi.request('/weft/v1/recovery', {}, { peer });
    return ((await answer.json()) as ClusterSide).standing;
  };
  const expired = ({ identity }: FakeAgent): Peer => ({ kind: 'refused', reason: '', identity });
  for (const peerOf of [({ peer }: FakeAgent) => peer, expired]) {
    const standings = await Promise.all([a, b, c, late].map(peerOf).map(standing));
    t.same(standings, ['member', 'removed', 'removed', 'unknown']);
  }
  const token = reverted.manager.joinTokens().worker;
  t.equal((await joinRequest(reverted, { token }, late.peer)).body.nodeId, late.id);
  t.not((await joinRequest(lab, { token }, b.peer)).body.nodeId, b.id);
});
