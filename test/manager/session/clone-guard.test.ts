import { type Test, test } from 'tap';
import { cloneWarnings } from '../../../src/manager/objects/node-warnings.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab, settle } from '../../support/manager/manager-lab.ts';

const ORIGINAL = { runId: 'first', hostname: 'alpha', address: '192.0.2.1' };
const OTHER = { runId: 'second', hostname: 'beta', address: '192.0.2.2' };

async function start(t: Test) {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha', 'worker', {
    advertiseAddress: ORIGINAL.address,
  });
  await agent.connect(ORIGINAL);
  return { lab, agent, warnings: () => cloneWarnings(lab.manager.state) };
}

test('a live session stays, and each clone is named while it runs', async (t) => {
  const { lab, agent, warnings } = await start(t);
  for (const clone of [OTHER, OTHER, { ...ORIGINAL, runId: 'third' }])
    t.equal(await agent.connect(clone), 409);
  t.equal((await agent.report([])).status, 200);
  await lab.time.advance(100);
  t.match(warnings(), [/beta at 192.0.2.2 has the identity of alpha at 192.0.2.1/, /host alpha/]);

  await lab.restartManager();
  await lab.time.advance(20_000);
  await agent.request('POST', '/weft/v1/clone', OTHER);
  await lab.time.advance(20_000);
  t.equal(warnings().length, 1, 'the next leader forgets the silent clone');
  await lab.time.advance(20_000);
  t.same(warnings(), []);
});

test('a clone that replaces the original is no longer named', async (t) => {
  const { lab, agent, warnings } = await start(t);
  await agent.connect(OTHER);
  await lab.time.advance(100);
  agent.kill();
  t.equal(await agent.connect({ ...OTHER, runId: 'restarted' }), 200);
  await lab.time.advance(100);
  t.same(warnings(), []);
});

test('a clone that joins as a new node is no longer named, but another clone is', async (t) => {
  const { lab, agent, warnings } = await start(t);
  await agent.connect(OTHER);
  await agent.connect({ ...OTHER, runId: 'third', address: '192.0.2.22' });
  await lab.time.advance(100);
  const joined = await FakeAgent.join(lab, 'gamma', 'worker', { advertiseAddress: OTHER.address });
  await joined.connect({ ...OTHER, runId: 'joined', hostname: 'gamma' });
  await lab.time.advance(100);
  t.equal(warnings().length, 1);
  t.match(warnings(), [/beta at 192.0.2.22 /]);
});

// No time passes in these cases, so a wait would never end.
test('a reconnect, a crash and an announced restart need no wait', async (t) => {
  const { agent } = await start(t);
  t.equal(await agent.connect(ORIGINAL), 200);
  agent.kill();
  t.equal(await agent.connect(OTHER), 200);
  await agent.request('POST', '/weft/v1/restart', {});
  agent.freeze();
  t.equal(await agent.connect({ ...OTHER, runId: 'third' }), 200);
});

test('the late report of a dead agent does not refuse its successor', async (t) => {
  const { agent } = await start(t);
  agent.freeze();
  const status = agent.connect(OTHER);
  await settle();
  await agent.report([]);
  agent.kill(); // The liveness check has reset the connection.
  t.equal(await status, 200);
});

test('a stalled agent keeps its session, and a vanished host loses it', async (t) => {
  const { lab, agent } = await start(t);
  const claim = async (): Promise<number> => {
    const status = agent.connect(OTHER);
    await settle();
    await lab.time.advance(2_000);
    return await status;
  };
  agent.freeze();
  lab.livingHosts.add(ORIGINAL.address);
  t.equal(await claim(), 403);
  lab.livingHosts.clear();
  t.equal(await claim(), 200);
});

test('of two hosts that connect at once, only one gets assignments', async (t) => {
  const { agent } = await start(t);
  agent.kill();
  await settle();
  t.same(await Promise.all([agent.connect(ORIGINAL), agent.connect(OTHER)]), [200, 503]);
});
