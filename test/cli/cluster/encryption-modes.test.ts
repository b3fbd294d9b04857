// Tests the setting --encryption, with a real manager and simulated nodes.
import { type Test, test } from 'tap';
import { plaintextWarning } from '../../../src/node/underlay/plaintext-warning.ts';
import { NODE_FEATURES } from '../../../src/protocol/options/version-gates.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { type LabOptions, ManagerLab } from '../../support/manager/manager-lab.ts';
import { startFakeAgent, weft } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

const LABEL = 'weft.encryption';
const ENCRYPTED = { spec: { Labels: { [LABEL]: 'all' } } };

function olderHost(hostname: string) {
  const features = NODE_FEATURES.filter((one) => one !== 'encryption-modes');
  return { description: { ...describeHost(hostname), features } };
}

async function start(t: Test, cluster: LabOptions['cluster'] = {}) {
  const manager = await startRealManager(t, { cluster });
  const { lab } = manager;
  const swarm = async () => (await lab.call('GET', '/swarm')).body;
  const setLabels = async (Labels: object) => {
    const { Version } = await swarm();
    const answer = await lab.call('POST', `/swarm/update?version=${Version.Index}`, { Labels });
    await lab.time.advance(200);
    return answer;
  };
  return { ...manager, swarm, setLabels };
}

test('nodes get each mode, and only a spec that names another one changes it', async (t) => {
  const { lab, agent, swarm, setLabels } = await start(t);
  t.same([agent.assignments?.encryption, (await swarm()).Spec.Labels], [undefined, {}]);
  for (const mode of ['all', 'between-sites', 'per-network']) {
    await setLabels({ [LABEL]: mode });
    t.equal(agent.assignments?.encryption, mode);
    t.equal((await setLabels({ a: 'b' })).status, 200);
    t.equal(agent.assignments?.encryption, mode, 'after a spec without the label');
    t.same((await swarm()).Spec.Labels, { a: 'b', [LABEL]: mode });
  }
  await setLabels({ [LABEL]: 'all' });
  for (const text of ['', 'off']) {
    const { body } = await setLabels({ [LABEL]: text });
    t.match(body.message, 'expected "all", "between-sites" or "per-network"');
  }
  t.match((await setLabels({ 'weft.encrypted': 'all' })).body.message, 'no such label');
  await lab.restartManager();
  await lab.manager.recover({ kind: 'restore', hostname: 'beta', revision: 1 });
  t.equal((await swarm()).Spec.Labels[LABEL], 'all', 'after a recovery');
});

test('an older member prevents a mode, until it has left', async (t) => {
  const { lab, agent, run, setLabels } = await start(t);
  const older = await FakeAgent.join(lab, 'beta', 'worker', olderHost('beta'));
  for (const mode of ['all', 'between-sites']) {
    const stderr = `Cannot set the encryption to ${mode}: node beta runs an older weft`;
    t.match(await run(`update --encryption ${mode}`), { code: 1, stderr });
  }
  await older.request('POST', '/weft/v1/leave');
  await setLabels({ [LABEL]: 'all' });
  t.equal(agent.assignments?.encryption, 'all');
});

test('an older node can neither join an encrypted cluster nor return to it', async (t) => {
  const { lab, setLabels } = await start(t, ENCRYPTED);
  await t.rejects(FakeAgent.join(lab, 'beta', 'worker', olderHost('beta')), {
    message: 'Cannot join an encrypted cluster: node beta runs an older weft',
  });
  const worker = await FakeAgent.join(lab, 'gamma');
  t.equal(worker.assignments?.encryption, 'all');
  worker.kill();
  const downgraded = await worker.request('GET', '/weft/v1/session');
  t.match(await downgraded.json(), {
    message: 'Cannot return to an encrypted cluster: node gamma',
  });
  await setLabels({ [LABEL]: 'per-network' });
  t.equal((await worker.request('GET', '/weft/v1/session')).status, 200);
});

test('a mode needs encrypted gossip', async (t) => {
  const gossip = { encryption: false };
  await t.rejects(ManagerLab.start({ cluster: { ...ENCRYPTED, gossip } }), {
    message: 'Cannot turn gossip encryption off with the encryption all',
  });
  const { lab, agent, run, must, setLabels } = await start(t, { gossip });
  t.match(await run('update --encryption all'), { code: 1, stderr: '"weft gossip key rotate"' });
  agent.confirmsKeys = true;
  await agent.react();
  await must('gossip key rotate --detach');
  await lab.time.advance(5_000);
  t.equal((await setLabels({ [LABEL]: 'all' })).status, 200);
});

test('update names the nodes that have not confirmed the mode', async (t) => {
  const { lab, run, setLabels } = await start(t);
  (await FakeAgent.join(lab, 'beta')).confirmsChanges = false;
  await setLabels({ [LABEL]: 'all' });
  const { code, stderr } = await run('update --encryption all', '', { clock: lab.time });
  t.equal(code, 1);
  t.match(stderr, /encryption is not in force yet\n.*node beta has not confirmed the encryption/);
  t.notMatch(stderr, 'node alpha');
  t.equal((await run('update --host-reach off')).code, 0, 'another setting does not wait');
});

async function agentWith(t: Test, cluster: object) {
  return await startFakeAgent(t, {
    'GET /info': {},
    'GET /swarm': { ID: 'c', Version: { Index: 1 }, JoinTokens: { Worker: 'T' } },
    'POST /swarm/init': 'n',
    'POST /swarm/join': () => undefined,
    'POST /swarm/update': () => undefined,
    'GET /weft/rules/unconfirmed': [],
    'GET /weft/status': { cluster },
  });
}

test('init and update fail if an older weft has stored the mode without effect', async (t) => {
  const agent = await agentWith(t, {});
  for (const command of ['init', 'update']) {
    t.match(await weft(agent, [command, '--encryption', 'all']), {
      code: 1,
      stderr: 'Cannot confirm the encryption all: this node applies per-network',
    });
  }
});

test('init names the mode of a cluster that encrypts', async (t) => {
  const { stdout } = await weft(await agentWith(t, { encryption: 'all' }), ['init']);
  t.match(stdout, 'The cluster encrypts all traffic between nodes.');
});

test('an exposed node of a plaintext cluster gets a warning with the command', async (t) => {
  const gossip = { encryption: true, profile: 'lan', compression: true } as const;
  const exposed = { advertiseAddress: '203.0.113.1' };
  const warning = plaintextWarning(exposed, { gossip });
  t.match(warning, /203.0.113.1 is public, .*manager: weft update --encryption all$/);
  t.match(plaintextWarning(exposed, {}), 'weft gossip key rotate && weft update');
  t.equal(plaintextWarning(exposed, { encryption: 'between-sites' }), undefined);
  t.equal(plaintextWarning({ advertiseAddress: '10.0.0.1' }, {}), undefined);
  const agent = await agentWith(t, { encryption: 'per-network', warning });
  for (const words of [['init'], ['join', '--token', 'T', 'manager']])
    t.match(await weft(agent, words), { code: 0, stderr: `Warning: ${warning}\n` });
  t.match((await weft(agent, ['status'])).stdout, warning);
});
