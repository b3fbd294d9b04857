// Runs one stack file with Debian's etcd and Redis on three hosts, with weft and with Docker Swarm.
import { readFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import type { DockerEngine } from '../support/docker/docker-engine.ts';
import { STORES_IMAGE } from '../support/docker/docker-images.ts';
import {
  CHANGE_MS,
  type ListedTask,
  type Orchestrator,
  startOrchestrator,
} from '../support/docker/orchestrators.ts';
import { eventually } from '../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../support/lab/lab.ts';

const STACK = readFileSync(new URL('stores.yml', import.meta.url), 'utf8');
const SERVICES = ['etcd', 'redis', 'sentinel'];
const SENTINEL = 'redis-cli -p 26379';

/** Runs a script in a service's container on each host. The output of a failure is its error. */
async function inEach(engines: readonly DockerEngine[], service: string, script: string) {
  const outputs = engines.map(async (engine) => {
    const [container] = await engine.containers({ name: [`stores_${service}`] });
    if (container === undefined) return 'no container';
    const [output = ''] = await engine.runScripts(container.Id, [script]).catch((error) => [error]);
    return String(output).replaceAll('\r', '');
  });
  return await Promise.all(outputs);
}

/** Repeats a probe until it finds nothing wrong. A timeout reports the last finding. */
async function until(t: Test, what: string, findFault: () => Promise<string | undefined>) {
  let fault: string | undefined;
  const probe = async () => {
    fault = await findFault();
    return fault === undefined || undefined;
  };
  await eventually(what, probe, CHANGE_MS).catch((cause: unknown) => {
    throw new Error(`Expected that ${what}: ${fault}`, { cause });
  });
  t.pass(what);
}

function unlessAll(outputs: readonly string[], expected: RegExp): string | undefined {
  return outputs.find((output) => !expected.test(output));
}

function etcdCall(path: string, body: object): string {
  return `wget -qO- --post-data '${JSON.stringify(body)}' http://127.0.0.1:2379/v3/kv/${path}`;
}

/** Writes the last key through each member, and reads all keys, which also needs a quorum. */
async function etcdHolds(t: Test, engines: readonly DockerEngine[], keys: readonly string[]) {
  const put = etcdCall('put', { key: btoa(keys.at(-1)!), value: btoa('x') });
  const range = etcdCall('range', { key: btoa('a'), range_end: btoa('z'), count_only: true });
  await until(t, `${engines.length} members of etcd hold ${keys.join(', ')}`, async () => {
    const outputs = await inEach(engines, 'etcd', `${put} >/dev/null && ${range}`);
    return unlessAll(outputs, new RegExp(`"count":"${keys.length}"`));
  });
}

/**
 * Waits until all Sentinels name the same primary, and all other servers replicate it. Then writes
 * the last key, and reads all keys from each server.
 *
 * @returns the primary's engine
 */
async function redisHolds(t: Test, engines: readonly DockerEngine[], keys: readonly string[]) {
  let primary: DockerEngine | undefined;
  await until(t, `${engines.length} servers of Redis hold ${keys.join(', ')}`, async () => {
    const views = await inEach(engines, 'sentinel', `${SENTINEL} info sentinel`);
    const [, name] = /address=(redis-\d):/.exec(views[0] ?? '') ?? [];
    const view = new RegExp(`status=ok,address=${name}:6379,slaves=2,sentinels=3`);
    const roles = await inEach(engines, 'redis', 'hostname && redis-cli info replication');
    const role = new RegExp(
      `^${name}\n.*\nrole:master|master_host:${name}\n.*\nmaster_link_status:up`,
    );
    const fault = unlessAll(views, view) ?? unlessAll(roles, role);
    if (fault !== undefined) return fault;
    primary = engines[roles.findIndex((text) => text.includes('role:master'))];
    if (primary === undefined) return 'no primary';
    await inEach([primary], 'redis', `redis-cli set ${keys.at(-1)} x`);
    const counts = await inEach(engines, 'redis', `redis-cli exists ${keys.join(' ')}`);
    return unlessAll(counts, new RegExp(`^${keys.length}$`));
  });
  return primary!;
}

async function runningTasks(cluster: Orchestrator): Promise<string[]> {
  const tasks = await cluster.get<ListedTask[]>('/tasks');
  return tasks.filter(({ Status }) => Status.State === 'running').map(({ ID }) => ID);
}

/** Waits until all nine tasks run, and none of them is one of `former`. */
async function allRun(t: Test, cluster: Orchestrator, former: readonly string[]): Promise<void> {
  await until(t, 'nine new tasks run', async () => {
    const { length } = (await runningTasks(cluster)).filter((id) => !former.includes(id));
    return length === 9 ? undefined : `${length} run`;
  });
}

for (const name of ['weft', 'Swarm'] as const) {
  test(`on ${name}, etcd and Redis form by host names, and survive an update and a lost node`, {
    skip: !canMakeLab() && 'needs root',
    timeout: 1_500_000,
  }, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const cluster = await startOrchestrator(name, lab, 3, [STORES_IMAGE]);
    t.teardown(cluster.stop);
    const { engines } = cluster;

    await cluster.deploy('stores', STACK);
    await allRun(t, cluster, []);
    await etcdHolds(t, engines, ['formed']);
    await redisHolds(t, engines, ['formed']);

    const former = await runningTasks(cluster);
    for (const service of SERVICES) {
      await cluster.run('service', 'update', '--detach', '--force', `stores_${service}`);
    }
    await allRun(t, cluster, former);
    const keys = ['formed', 'updated'];
    await etcdHolds(t, engines, keys);
    let lost = await redisHolds(t, engines, keys);

    // The lost node must have the primary, and must not be the only manager.
    const manager = engines.slice(0, 1);
    if (manager.includes(lost)) {
      await until(t, 'the primary has left the manager', async () => {
        const roles = await inEach(manager, 'redis', 'redis-cli role');
        const views = await inEach(manager, 'sentinel', `${SENTINEL} sentinel master main`);
        const [own] = await inEach(manager, 'redis', 'hostname');
        if (views[0]?.includes(`\nip\n${own}\n`)) {
          await inEach(manager, 'sentinel', `${SENTINEL} sentinel failover main`);
        }
        return unlessAll(roles, /^slave/);
      });
      lost = await redisHolds(t, engines, keys);
    }
    t.notOk(manager.includes(lost), `the primary is on ${lost.host.name}`);
    lab.setLink(lost.host, false);
    await lost.stop();
    const left = engines.filter((engine) => engine !== lost);
    await etcdHolds(t, left, [...keys, 'lost']);
    await redisHolds(t, left, [...keys, 'lost']);
  });
}
