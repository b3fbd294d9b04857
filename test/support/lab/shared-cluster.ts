// Lends one cluster to the tests of a process, in turn. Starting an agent costs seconds of CPU time.

import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { isDeepStrictEqual } from 'node:util';
import { t as root, type Test } from 'tap';
import { type Cluster, eventually, type LabAgent, startCluster } from './cluster.ts';
import { inForce } from './in-force.ts';
import { Lab, type LabHost } from './lab.ts';
import { statusOf } from './services.ts';

const REMOVAL_MS = 120_000;
/** Pattern of an nftables map that holds a published port. */
const PUBLISHED_PORT = /map \w+-(ports|addresses) \{[^}]*elements/;

/** Lab that remembers the processes that it starts, except the agents. */
class SharedLab extends Lab {
  readonly spawned: ChildProcess[] = [];

  override spawn(...args: Parameters<Lab['spawn']>): ChildProcess {
    const child = super.spawn(...args);
    this.spawned.push(child);
    return child;
  }

  override spawnAgent(...args: Parameters<Lab['spawnAgent']>): ChildProcess {
    const agent = super.spawnAgent(...args);
    this.spawned.pop();
    return agent;
  }
}

interface Shape {
  /** Number of hosts, 2 by default. */
  readonly hosts?: number;
  /** Agent flags, without leading dashes. */
  readonly flags?: Readonly<Record<string, string>>;
}

interface SharedCluster extends Cluster {
  readonly shape: Shape;
  readonly lab: SharedLab;
}

/** Cluster with a host that runs no agent. */
export interface ClusterWithClient extends Cluster {
  readonly outside: LabHost;
}

let shared: SharedCluster | undefined;
let closesAtEnd = false;

/**
 * Lends a cluster of `host1`, `host2`, … to a top-level test, with empty agent logs and a new host
 * outside the cluster. Counters, events and allocated addresses continue from the previous test, if
 * that test borrowed the same shape.
 *
 * Afterwards, the test's processes, services, networks, secrets and configs are removed. The test
 * may restart an agent with the same flags, and must undo any other change. A failed test takes the
 * cluster with it, so the next one gets a new one.
 */
export async function borrowCluster(t: Test, shape: Shape = {}): Promise<ClusterWithClient> {
  if (!closesAtEnd) root.teardown(close);
  closesAtEnd = true;
  const cluster = await open(shape);
  t.teardown(async () => {
    let isClean = false;
    try {
      if (!t.passing()) return;
      await Promise.all(cluster.lab.spawned.splice(0).map(kill));
      await removeObjects(cluster);
      isClean = true;
    } finally {
      if (!isClean) await close();
    }
  });
  return cluster;
}

/** Works like {@link borrowCluster}, but the cluster ends with the test, which may change anything. */
export async function takeCluster(t: Test, shape: Shape = {}): Promise<ClusterWithClient> {
  t.teardown(close);
  return await open(shape);
}

async function open(shape: Shape): Promise<SharedCluster & ClusterWithClient> {
  if (!isDeepStrictEqual(shared?.shape, shape)) await close();
  shared ??= await start(shape);
  for (const agent of shared.agents) agent.log = '';
  // A new address keeps the test's connections apart from the flows that earlier tests left.
  return { ...shared, outside: shared.lab.addHost(`client${shared.lab.hosts.length}`) };
}

async function start(shape: Shape): Promise<SharedCluster> {
  const lab = new SharedLab();
  try {
    const cluster = await startCluster(lab, shape.hosts ?? 2, [], undefined, shape.flags);
    return { ...cluster, lab, shape };
  } catch (error) {
    await lab.close();
    throw error;
  }
}

/** @throws {Error} if an agent has crashed */
async function close(): Promise<void> {
  const lab = shared?.lab;
  shared = undefined;
  await lab?.close();
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.kill('SIGKILL')) await once(child, 'exit');
}

async function removeObjects({ lab, manager, agents }: Cluster): Promise<void> {
  const everywhere = async (what: string, holds: (agent: LabAgent) => Promise<boolean>) => {
    for (const agent of agents) {
      const probe = async () => (await holds(agent)) || undefined;
      await eventually(`${agent.host.name} ${what}`, probe, REMOVAL_MS);
    }
  };
  await removeAll(manager, 'services');
  await inForce(manager);
  await everywhere('has no task and no service', async (agent) => {
    const { tasks, dataPlane } = await statusOf(agent);
    return tasks?.length === 0 && dataPlane?.services === 0 && dataPlane.endpoints === 0;
  });
  for (const kind of ['networks', 'secrets', 'configs']) await removeAll(manager, kind);
  await everywhere('has only the ingress network, and publishes no port', async (agent) => {
    const { dataPlane } = await statusOf(agent);
    const { stdout } = await lab.exec(agent.host, ['nft', 'list', 'ruleset']);
    return dataPlane?.networks === 1 && !PUBLISHED_PORT.test(stdout);
  });
}

/** @returns the number of removed objects */
export async function removeAll({ api }: LabAgent, kind: string): Promise<number> {
  const objects = (await api.json('GET', `/${kind}`)) as readonly {
    readonly ID?: string;
    readonly Id?: string;
    readonly Ingress?: boolean;
    readonly Scope?: string;
  }[];
  const own = objects.filter(({ Ingress, Scope }) => !Ingress && Scope !== 'local');
  for (const { ID, Id } of own) await api.json('DELETE', `/${kind}/${ID ?? Id}`);
  return own.length;
}
