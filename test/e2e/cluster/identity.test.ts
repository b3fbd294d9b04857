// Tests authentication at the manager's port, and checks that no secret of the cluster is stored in
// plaintext.

import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { newCertificateRequest } from '../../../src/io/pki/node-key.ts';
import type { Caller } from '../../../src/io/pki/tls-options.ts';
import { eventually, type LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { HTTP_PORT, SERVER_COMMAND, TestClient } from '../../support/lab/services.ts';
import { TestAuthority, TlsClient } from '../../support/manager/tls-manager.ts';

const PORT = 2377;
const PUBLISHED = 8080;
const SECRET = 'correct horse battery staple';

interface Swarm {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: { readonly CAConfig?: object; readonly EncryptionConfig?: object };
  readonly RootRotationInProgress: boolean;
  readonly TLSInfo: { readonly TrustRoot: string };
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string };
}

async function swarmOf(agent: LabAgent): Promise<Swarm> {
  return (await agent.api.json('GET', '/swarm')) as Swarm;
}

/** Changes settings of the cluster, as `docker swarm update` does. */
async function updateSwarm(
  agent: LabAgent,
  fields: object,
  query: Readonly<Record<string, string>> = {},
): Promise<void> {
  const { Version, Spec } = await swarmOf(agent);
  await agent.api.json('POST', '/swarm/update', {
    query: { version: Version.Index, ...query },
    body: { ...Spec, ...fields },
  });
}

/**
 * Lists the files below `folder` that contain `text`, in plaintext or base64. Retries if the agent
 * replaces a file during the scan.
 */
function filesWith(folder: string, text: string): readonly string[] {
  for (;;) {
    try {
      return readdirSync(folder, { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile())
        .map((entry) => join(entry.parentPath, entry.name))
        .filter((file) => isIn(file, text));
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }
}

function isIn(file: string, text: string): boolean {
  const content = readFileSync(file, 'latin1');
  const base64 = Buffer.from(text).toString('base64').replace(/=+$/, '');
  return content.includes(text) || content.includes(base64);
}

/** Runs `openssl s_client` against a manager's port and returns the output. */
async function openssl(lab: Lab, from: LabAgent, ...args: string[]): Promise<string> {
  const command = `openssl s_client -connect ${from.host.address}:${PORT} ${args.join(' ')}`;
  const { stdout } = await lab.exec(from.host, ['sh', '-c', `echo | ${command} 2>&1 || true`]);
  return stdout;
}

test('certificates, join tokens and autolock protect the cluster', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  const { agents, manager } = await startCluster(lab, 3);
  const [, worker, leaving] = agents as [LabAgent, LabAgent, LabAgent];
  const host = manager.host.address;
  const client = await TlsClient.start(lab, outside);
  const web = await TestClient.start(lab, outside);
  const urls = [manager, worker].map((agent) => `http://${agent.host.address}:${PUBLISHED}/`);
  const authority = await TestAuthority.make();
  const { ID: clusterId, TLSInfo: before, JoinTokens: firstTokens } = await swarmOf(manager);
  const idOf = async (agent: LabAgent): Promise<string> =>
    ((await manager.api.json('GET', `/nodes/${agent.host.name}`)) as { readonly ID: string }).ID;
  const identity = { clusterId, nodeId: await idOf(worker), role: 'worker' } as const;
  const pid = async (): Promise<number> => worker.pid;
  const running = await pid();

  await t.test('rotating to a user-provided root CA loses no node', async (t) => {
    const { certificate: SigningCACert, key: SigningCAKey } = authority.root;
    const CAConfig = { SigningCACert, SigningCAKey, ForceRotate: 1 };
    await updateSwarm(manager, { CAConfig });
    const after = await eventually('all nodes have certificates of the new root', async () => {
      const swarm = await swarmOf(manager);
      return swarm.RootRotationInProgress ? undefined : swarm;
    });
    t.equal(after.TLSInfo.TrustRoot.trim(), SigningCACert.trim());
    t.not(after.TLSInfo.TrustRoot, before.TrustRoot);
    t.not(after.JoinTokens.Worker, firstTokens.Worker, 'the join token changes with the root');
    const nodes = (await manager.api.json('GET', '/nodes')) as readonly Node[];
    t.same(
      nodes.map(({ Status }) => Status.State),
      ['ready', 'ready', 'ready'],
    );
    t.equal(await pid(), running);
    const old = await leaving.refused('join', '--token', firstTokens.Worker, `${host}:${PORT}`);
    t.match(old, /already part of a swarm/);
  });

  await t.test(
    "the manager accepts only valid certificates of current nodes, and allows only requests that the node's role permits",
    async (t) => {
      const now = Date.now();
      const valid = await authority.identify(identity);
      const asWorker = async (method: string, path: string, trust: Caller = valid) =>
        await client.ask({ host, trust, method, path });
      t.match(await asWorker('GET', '/weft/v1/api/services'), {
        status: 403,
        message: /is not a manager/,
      });
      t.match(await asWorker('POST', '/weft/v1/invitation'), { status: 403 });
      const stranger = await TestAuthority.make();
      const trust = authority.root.certificate;
      // A 401 makes an agent forget the cluster. An expired certificate gets 403 instead, so that its
      // node can return.
      const refused: readonly (readonly [Caller, number, RegExp])[] = [
        [{ trust }, 401, /it has shown no certificate/],
        [{ ...(await stranger.identify(identity)), trust }, 401, /signed by an unknown authority/],
        [
          await authority.identify(identity, { notBeforeMs: now - 9e6, notAfterMs: now - 1e3 }),
          ...([403, /has expired/] as const),
        ],
        [await authority.identify({ ...identity, clusterId: 'other' }), 401, /of another cluster/],
        [
          await authority.identify({ ...identity, nodeId: 'nobody' }),
          401,
          /has left or been removed/,
        ],
      ];
      for (const [shown, status, message] of refused) {
        t.match(await asWorker('POST', '/weft/v1/status', shown), { status, message });
      }
      // The manager also checks the node's role in the cluster state, not only the role in the
      // certificate.
      const demoted = await authority.identify({ ...identity, role: 'manager' });
      t.match(await asWorker('GET', '/weft/v1/api/services', demoted), { status: 403 });
    },
  );

  await t.test('the manager’s cluster port refuses plain HTTP and old TLS versions', async (t) => {
    const shown = await openssl(lab, manager, '-showcerts');
    t.match(shown, /subject=.*swarm-manager/);
    t.notMatch(shown, new RegExp(manager.host.name), 'no host names');
    for (const version of ['-tls1', '-tls1_1']) {
      t.notMatch(await openssl(lab, manager, version, '-cipher', 'ALL:@SECLEVEL=0'), /BEGIN CERT/);
    }
    const plain = ['curl', '-s', '-m', '5', '-o', '/dev/null', '-w', '%{http_code}'];
    const url = `http://${host}:${PORT}/weft/v1/status`;
    const answer = await lab.exec(outside, ['sh', '-c', `${plain.join(' ')} ${url} || true`]);
    t.equal(answer.stdout, '000', 'plain HTTP has no answer');
  });

  await t.test('a rotated join token and a replayed join request are refused', async (t) => {
    const { JoinTokens } = await swarmOf(manager);
    const { request: certificateRequest } = await newCertificateRequest();
    const body = {
      token: JoinTokens.Worker,
      description: {
        hostname: 'ghost',
        platform: { architecture: 'x86_64', os: 'linux' },
        resources: { nanoCpus: 1e9, memoryBytes: 1e9 },
        agentVersion: '0.1.0',
      },
      advertiseAddress: '172.30.0.250',
      gossipPort: 7946,
      managerPort: PORT,
      availability: 'drain',
      certificateRequest,
    };
    const join = { host, trust: { trust: authority.root.certificate }, method: 'POST', body };
    t.match(await client.ask({ ...join, path: '/weft/v1/join' }), { status: 200 });
    t.match(await client.ask({ ...join, path: '/weft/v1/join' }), {
      status: 401,
      message: /has been made before/,
    });
    await updateSwarm(manager, {}, { rotateWorkerToken: 'true' });
    const { request } = await newCertificateRequest();
    const late = { ...join, body: { ...body, certificateRequest: request } };
    t.match(await client.ask({ ...late, path: '/weft/v1/join' }), {
      status: 401,
      message: /valid join token is necessary/,
    });
    await manager.weft('node', 'rm', '--force', 'ghost');
  });

  await t.test('a removed node is refused and forgets the cluster', async (t) => {
    const nodeId = await idOf(leaving);
    const kept = JSON.parse(readFileSync(`${leaving.stateDirectory}/certificate.json`, 'utf8'));
    await leaving.kill();
    await manager.weft('node', 'rm', '--force', leaving.host.name);
    const session = { host, trust: kept, method: 'POST', path: '/weft/v1/status' };
    t.match(await client.ask(session), { status: 401, message: /has left or been removed/ });
    await leaving.start();
    await eventually(`node ${nodeId} forgets the cluster`, async () => {
      const { Swarm } = (await leaving.api.json('GET', '/info')) as Info;
      return Swarm.LocalNodeState === 'inactive' ? true : undefined;
    });
  });

  await t.test(
    'secrets are never stored in plaintext, and autolock requires the unlock key after a restart',
    async (t) => {
      const Data = Buffer.from(SECRET).toString('base64');
      await manager.api.json('POST', '/secrets/create', { body: { Name: 'password', Data } });
      await manager.weft(
        ...['service', 'create', '--name', 'web', '--runtime', 'process', '--replicas', '2'],
        ...['--secret', 'password', '-p', `${PUBLISHED}:${HTTP_PORT}`, ...SERVER_COMMAND],
      );
      await web.firstAnswer(urls[0] as string);
      t.same(
        agents.flatMap(({ stateDirectory }) => filesWith(stateDirectory, SECRET)),
        [],
      );
      t.notOk(
        agents.some(({ log }) => log.includes(SECRET) || log.includes(Data)),
        'no log contains the secret',
      );
      t.notMatch(JSON.stringify(await manager.api.json('GET', '/secrets')), Data);

      await updateSwarm(manager, { EncryptionConfig: { AutoLockManagers: true } });
      const { UnlockKey } = (await manager.api.json('GET', '/swarm/unlockkey')) as Unlock;
      t.match(UnlockKey, /^SWMKEY-1-/);
      await eventually('the state key is locked', async () => {
        const file = readFileSync(`${manager.stateDirectory}/manager/state.key`, 'utf8');
        return file.includes('unlock-key') ? true : undefined;
      });
      t.same(filesWith(manager.stateDirectory, UnlockKey), []);
      await manager.kill();
      await manager.start();
      t.match(await manager.api.json('GET', '/info'), { Swarm: { LocalNodeState: 'locked' } });
      t.match(
        await manager.refused('service', 'ls'),
        /Swarm is encrypted and needs to be unlocked/,
      );
      t.same(
        (await web.get(urls, 20)).filter(({ ok }) => !ok),
        [],
        'services keep serving while the manager is locked',
      );
      const wrong = UnlockKey.replace(/.$/, (last) => (last === 'A' ? 'E' : 'A'));
      const unlock = (key: string) =>
        manager.api.json('POST', '/swarm/unlock', { body: { UnlockKey: key } });
      await t.rejects(unlock(wrong), { message: /invalid key/ });
      await unlock(UnlockKey);
      t.equal(((await manager.api.json('GET', '/services')) as readonly unknown[]).length, 1);
      await updateSwarm(manager, { EncryptionConfig: { AutoLockManagers: false } });
      t.match(await manager.api.json('GET', '/swarm/unlockkey'), { UnlockKey: '' });
    },
  );

  await t.test('services keep serving while the cluster state migrates to etcd', async (t) => {
    const tasks = await taskIds(manager);
    const asked = web.get(urls, 1_000);
    await manager.api.json('POST', '/weft/store/migrate', { body: { HighlyAvailable: true } });
    t.same(await taskIds(manager), tasks, 'no task was replaced');
    t.same(
      (await asked).filter(({ ok }) => !ok),
      [],
      'all 1,000 requests succeed',
    );
    await manager.weft('service', 'scale', 'web=3');
  });

  await t.test(
    'a lost manager is restored from a backup with its IDs, VIPs and tokens',
    async (t) => {
      const backup = `${lab.folder}/cluster.weft-backup`;
      const known = async (): Promise<unknown> => {
        const { ID, JoinTokens } = await swarmOf(manager);
        const services = (await manager.api.json('GET', '/services')) as readonly Service[];
        const vips = services.map((service) => [service.ID, service.Endpoint.VirtualIPs]);
        return { ID, JoinTokens, vips };
      };
      const had = await known();
      await manager.api.json('POST', '/weft/store/backup', { body: { Path: backup } });
      t.notOk(isIn(backup, SECRET), 'the backup does not contain the plaintext secret');
      await manager.weft('leave', '--force');
      rmSync(manager.stateDirectory, { recursive: true, force: true });
      await manager.api.json('POST', '/swarm/init', { body: { Restore: { Path: backup } } });
      t.same(await known(), had, 'IDs, VIPs and tokens are unchanged');
      await eventually(
        'the worker is back',
        async () => {
          const node = (await manager.api.json('GET', `/nodes/${worker.host.name}`)) as Node;
          return node.Status.State === 'ready' ? true : undefined;
        },
        60_000,
      );
      await web.firstAnswer(`http://${worker.host.address}:${PUBLISHED}/`);
    },
  );
});

async function taskIds(agent: LabAgent): Promise<readonly string[]> {
  const tasks = (await agent.api.json('GET', '/tasks')) as readonly Task[];
  return tasks
    .filter(({ Status }) => Status.State === 'running')
    .map(({ ID }) => ID)
    .sort();
}

interface Node {
  readonly Status: { readonly State: string };
}
interface Task {
  readonly ID: string;
  readonly Status: { readonly State: string };
}
interface Service {
  readonly ID: string;
  readonly Endpoint: { readonly VirtualIPs: unknown };
}
interface Info {
  readonly Swarm: { readonly LocalNodeState: string };
}
interface Unlock {
  readonly UnlockKey: string;
}
