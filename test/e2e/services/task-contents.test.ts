// Tests secrets and health checks on a real agent that gets its assignments from a scripted
// manager.
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import type { AssignmentSet, TaskAssignment } from '../../../src/protocol/session-protocol.ts';
import { eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { controlGroups, mountsBelow } from '../../support/lab/leftovers.ts';
import { Lines } from '../../support/lab/lines.ts';

const SCRIPT = new URL('./scripted-manager.ts', import.meta.url).pathname;
const SECRET = 'correct horse battery staple';
const SECRET_BASE64 = Buffer.from(SECRET).toString('base64');

/** Builds a task that reads a secret and is healthy while the file `ok` exists. */
function taskOf(folder: string, id: string, more: Partial<TaskAssignment> = {}): TaskAssignment {
  const secret = { contentId: 'password', name: 'password', uid: 0, gid: 0, mode: 0o400 };
  return {
    id,
    serviceId: 'service',
    serviceName: 'web',
    slot: 1,
    name: `web.1.${id}`,
    desiredState: 'running',
    runtime: 'process',
    env: [],
    argv: ['sh', '-c', `cat /run/secrets/password >${folder}/${id}-read; exec sleep 1000`],
    stopSignal: 'SIGKILL',
    stopGraceMs: 1_000,
    attachments: [{ networkId: 'network', address: '10.77.0.5' }],
    healthCheck: {
      argv: ['sh', '-c', `[ -e ${folder}/ok ] || { echo "no ok"; exit 1; }`],
      intervalMs: 50,
      timeoutMs: 30_000,
      retries: 3,
      startPeriodMs: 600_000,
      startIntervalMs: 50,
    },
    limits: { memoryBytes: 64 * 1024 * 1024 },
    files: [{ kind: 'secret', path: '/run/secrets/password', ...secret }],
    ...more,
  };
}

/** Builds the assignments that the scripted manager sends to the agent. */
function setOf(
  tasks: readonly TaskAssignment[],
  managers: readonly string[],
): Omit<AssignmentSet, 'certificate'> {
  const subnet = { subnet: '10.77.0.0/24', gateway: '10.77.0.1' };
  return {
    clusterId: 'cluster',
    nodeId: 'node',
    ingressAddress: '',
    networks: [{ id: 'network', name: 'app', vni: 4_097, ...subnet, ingress: false }],
    services: [{ id: 'service', name: 'web', vips: [], ports: [] }],
    tasks,
    contents: tasks.length === 0 ? [] : [{ id: 'password', data: SECRET_BASE64 }],
    nodes: [],
    managers,
    gossipSeeds: [],
  };
}

/** Returns the concatenated contents of all files below a folder. */
function everything(folder: string): string {
  const entries = readdirSync(folder, { recursive: true, withFileTypes: true });
  const files = entries.filter((entry) => entry.isFile());
  return files
    .map((entry) => readFileSync(join(entry.parentPath, entry.name), 'latin1'))
    .join('\n');
}

test("a task receives its secret, and the task's health check determines the state of its network endpoint", {
  skip: !canMakeLab() && 'needs root',
  timeout: 120_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const agent = new LabAgent(lab, lab.addHost('host1'));
  const host = lab.addHost('manager');
  const address = `${host.address}:2377`;
  const manager = lab.spawn(host, [process.execPath, SCRIPT, host.address, '2377']);
  const reports = new Lines(manager);
  const assign = (...tasks: TaskAssignment[]) =>
    manager.stdin?.write(`${JSON.stringify(setOf(tasks, [address]))}\n`);
  const reported = (id: string, state: string) =>
    reports.until(new RegExp(`"taskId":"${id}","state":"${state}"`));
  const { token } = JSON.parse(await reports.until(/token/));
  await agent.start({ 'generic-resource': 'gpu=2', label: 'disk=ssd' });
  await agent.weft('join', '--token', token, address);
  t.match(JSON.parse(await reports.until(/description/)).description, {
    labels: { disk: 'ssd' },
    runtimes: ['process'],
    genericResources: [{ kind: 'gpu', count: 2 }],
  });

  const first = taskOf(lab.folder, 'first');
  assign(first);
  await reported('first', 'starting');
  const endpoints = () => agent.list('endpoints', '--network', 'app');
  const inState = (state: string) =>
    eventually(`the endpoint is ${state}`, async () =>
      (await endpoints()).some((endpoint) => endpoint.state === state) ? true : undefined,
    );
  await inState('warm');
  writeFileSync(join(lab.folder, 'ok'), '');
  await reported('first', 'running');
  await inState('active');
  const copy = join(lab.folder, 'first-read');
  const copied = async () => (existsSync(copy) && readFileSync(copy, 'utf8')) || undefined;
  t.equal(await eventually('the task has copied its secret', copied), SECRET);

  // The manager is paused, so the restarted agent must take over the task and its health state
  // unaided.
  manager.kill('SIGSTOP');
  await agent.kill();
  await agent.start();
  t.match(await endpoints(), [{ state: 'active' }], 'the endpoint stays active across the restart');
  manager.kill('SIGCONT');
  for (const part of [SECRET, SECRET_BASE64]) {
    t.notMatch(everything(agent.stateDirectory), part, 'the state directory has no secret');
    t.notMatch(agent.log, part, 'the log has no secret');
  }

  rmSync(join(lab.folder, 'ok'));
  const ill = JSON.parse(await reported('first', 'failed'));
  t.equal(ill.error, 'task: non-zero exit (137): dockerexec: unhealthy container: no ok');
  t.same(await endpoints(), []);

  const broken = taskOf(lab.folder, 'broken', {
    files: (first.files ?? []).map((file) => ({ ...file, path: '/etc' })),
  });
  assign(first, broken);
  const rejected = JSON.parse(await reported('broken', 'rejected'));
  t.equal(rejected.error, 'Cannot put secret password at "/etc": a directory is there');

  assign();
  const contents = join(lab.folder, 'host1-run', 'contents');
  await eventually('the secret is deleted', async () => !existsSync(contents) || undefined);
  t.same(mountsBelow(lab.folder), []);
  t.same(controlGroups(lab.prefix), []);
  await agent.weft('leave', '--force');
});
