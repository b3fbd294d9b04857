import { type Test, test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { type Answer, type LabOptions, ManagerLab } from '../../support/manager/manager-lab.ts';

/**
 * Format of an unlock key: 32 bytes in base64 without padding (swarmkit
 * `manager/encryption/encryption.go`).
 */
const UNLOCK_KEY = /^SWMKEY-1-[A-Za-z0-9+/]{43}$/;

/** Pattern of a root's private key in `FAKE_CERTIFICATES`. The public key has the prefix "of ". */
const ROOT_KEY = /(?<!of )root \d+/;

/** API paths whose responses must not contain the unlock key or a root's private key. */
const PATHS = [
  ...['/swarm', '/info', '/version', '/nodes', '/nodes/alpha', '/networks', '/networks/ingress'],
  ...['/services', '/tasks', '/secrets', '/configs', '/weft/gossip/keys?secret=1'],
];

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

/** Turns autolock on or off, as the docker CLI does. */
async function setAutolock(lab: ManagerLab, isLocked: boolean, query = ''): Promise<Answer> {
  const { Spec, Version } = (await lab.get('/swarm')).body;
  Spec.EncryptionConfig.AutoLockManagers = isLocked;
  return await lab.post(`/swarm/update?version=${Version.Index}${query}`, Spec);
}

async function unlockKey(lab: ManagerLab): Promise<string> {
  const { status, body } = await lab.get('/swarm/unlockkey');
  if (status !== 200) throw new Error(`Cannot get the unlock key: ${status}`);
  return body.UnlockKey;
}

test('a cluster has an unlock key only while autolock is on, and the key can be rotated', async (t) => {
  const lab = await startLab(t);
  t.equal(await unlockKey(lab), '');
  t.equal((await setAutolock(lab, false, '&rotateManagerUnlockKey=1')).status, 200);
  t.equal(await unlockKey(lab), '', 'rotating without autolock creates no key');

  t.equal((await setAutolock(lab, true)).status, 200);
  t.match((await lab.get('/swarm')).body.Spec.EncryptionConfig, { AutoLockManagers: true });
  const first = await unlockKey(lab);
  t.match(first, UNLOCK_KEY);
  t.equal((await setAutolock(lab, true)).status, 200);
  t.equal(await unlockKey(lab), first, 'enabling autolock again keeps the key');

  t.equal((await setAutolock(lab, true, '&rotateManagerUnlockKey=1')).status, 200);
  const second = await unlockKey(lab);
  t.match(second, UNLOCK_KEY);
  t.not(second, first);
  await lab.restartManager();
  t.equal(await unlockKey(lab), second, 'also after a restart');

  t.equal((await setAutolock(lab, false)).status, 200);
  t.equal(await unlockKey(lab), '');
  t.notMatch(JSON.stringify((await lab.store.list('')).entries), /SWMKEY/);
  await setAutolock(lab, true);
  t.notOk([first, second].includes(await unlockKey(lab)), 'old keys are not reused');
});

test('a cluster can be created with autolock on', async (t) => {
  const spec = { EncryptionConfig: { AutoLockManagers: true } };
  const lab = await startLab(t, { cluster: { spec } });
  t.match(await unlockKey(lab), UNLOCK_KEY);
});

test('the unlock key and CA keys appear in no other response, event or session message', async (t) => {
  const lab = await startLab(t, { isStateShared: true });
  const agent = await FakeAgent.join(lab, 'alpha', 'manager');
  const worker = await FakeAgent.join(lab, 'beta');
  const { Spec, Version } = (await lab.get('/swarm')).body;
  Spec.EncryptionConfig.AutoLockManagers = true;
  Spec.CAConfig.ForceRotate = 1;
  await lab.post(`/swarm/update?version=${Version.Index}`, Spec);
  await setAutolock(lab, true, '&rotateManagerUnlockKey=1');
  await lab.time.advance(1_000);
  const key = await unlockKey(lab);
  const isSecret = (text: string) => text.includes(key) || ROOT_KEY.test(text);
  const stored = (await lab.store.list('')).entries.filter((entry) =>
    isSecret(JSON.stringify(entry)),
  );
  t.same(
    stored.map((entry) => entry.key),
    ['pki/authority', 'pki/unlock'],
    'they are kept in one place each',
  );
  for (const path of PATHS) {
    const { status, body } = await lab.get(path);
    t.equal(status, 200, path);
    t.notOk(isSecret(JSON.stringify(body)), path);
  }
  const until = Math.ceil(lab.time.epochMs() / 1_000);
  const events = (await lab.manager.api.request(`/events?since=0&until=${until}`)).text();
  await lab.time.advance(1_000);
  t.match(await events, /"Type":"node"/);
  t.notOk(isSecret(await events));
  for (const { messages, hostname } of [agent, worker]) {
    t.ok(messages.some(({ kind }) => kind === 'change'));
    t.notOk(isSecret(JSON.stringify(messages)), hostname);
  }
});
