// Lends one cluster with engines to the tests of a process, in turn.

import { t as root, type Test } from 'tap';
import { eventually } from '../lab/cluster.ts';
import { inForce } from '../lab/in-force.ts';
import { Lab, type LabHost } from '../lab/lab.ts';
import { statusOf } from '../lab/services.ts';
import { removeAll } from '../lab/shared-cluster.ts';
import { BUSYBOX_IMAGE } from './docker-images.ts';
import { type EngineCluster, startEngineCluster, stopEngines } from './engine-hosts.ts';

const REMOVAL_MS = 120_000;

/** Cluster with a host that runs no agent. */
export interface EnginesWithClient extends EngineCluster {
  readonly client: LabHost;
}

let shared: EngineCluster | undefined;
let closesAtEnd = false;

/**
 * Lends a cluster of `host1` and `host2` to a top-level test, with a new client. Both engines have
 * at least `images`.
 *
 * The containers, volumes, services, networks, secrets and configs of earlier tests are gone. Live
 * restore and privileged services are off. A test must undo any other change, and leave the agents
 * and engines running. A failed test takes the cluster with it.
 */
export async function borrowEngines(
  t: Test,
  images: readonly string[] = [BUSYBOX_IMAGE],
): Promise<EnginesWithClient> {
  if (!closesAtEnd) root.teardown(close);
  closesAtEnd = true;
  t.teardown(async () => {
    if (!t.passing()) await close();
  });
  if (shared !== undefined) await reset(shared);
  const agentFlags = { 'advertise-addr': 'eth0' };
  shared ??= await startEngineCluster(new Lab(), 2, { agentFlags, images });
  const cluster = shared;
  await Promise.all(cluster.hosts.map(({ engine }) => engine.importMissing(images)));
  return { ...cluster, client: cluster.lab.addHost(`client${cluster.lab.hosts.length}`) };
}

/** @throws {Error} if an agent has crashed */
async function close(): Promise<void> {
  if (shared === undefined) return;
  const { lab, hosts } = shared;
  shared = undefined;
  await stopEngines(hosts).finally(() => lab.close());
}

async function reset(cluster: EngineCluster): Promise<void> {
  // The agents remove containers and networks at the same time, and release addresses later.
  let cause: unknown;
  const attempt = () =>
    removeObjects(cluster).catch((error: unknown) => {
      cause = error;
      return undefined;
    });
  await eventually('the cluster is empty', attempt, REMOVAL_MS).catch(() => {
    throw new Error('Cannot remove the objects of the previous test', { cause });
  });
  for (const { engine } of cluster.hosts) await engine.setLiveRestore(false);
  await cluster.manager.weft('update', '--privileged-services', 'off');
  await inForce(cluster.manager);
}

/** @returns true if nothing was left to remove */
async function removeObjects({ manager, hosts }: EngineCluster): Promise<true | undefined> {
  let left = 0;
  // The labels of a container keep its service, and a service replaces its containers.
  for (const { engine } of hosts) {
    for (const { Id, Labels } of await engine.containers({}, { all: true })) {
      if (!('weft.task' in Labels)) await engine.docker(['rm', '--force', Id]);
      left += 1;
    }
  }
  left += await removeAll(manager, 'services');
  for (const { agent } of hosts) left += (await statusOf(agent)).tasks?.length ?? 0;
  if (left > 0) return undefined;
  for (const { engine } of hosts) {
    await engine.docker(['network', 'prune', '--force']);
    const { Volumes } = await engine.get<{ Volumes: { Name: string }[] | null }>('/volumes');
    for (const { Name } of Volumes ?? []) await engine.docker(['volume', 'rm', Name]);
  }
  for (const kind of ['networks', 'secrets', 'configs']) left += await removeAll(manager, kind);
  return left === 0 || undefined;
}
