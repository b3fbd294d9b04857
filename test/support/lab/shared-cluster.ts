// Lends one cluster to the tests of a process, in turn. Starting an agent costs seconds of CPU time.

import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { t as root, type Test } from 'tap';
import { type Cluster, eventually, type LabAgent, startCluster } from './cluster.ts';
import { inForce } from './in-force.ts';
import { Lab, type LabHost } from './lab.ts';
import { statusOf } from './services.ts';

const REMOVAL_MS = 120_000;
/** Pattern of an nftables map that holds a published port. */
const PUBLISHED_PORT = /map \w+-(ports|addresses) \{[^}]*elements/;

/** Lab that remembers the processes that it starts. */
class SharedLab extends Lab {
  readonly spawned: ChildProcess[] = [];

  override spawn(...args: Parameters<Lab['spawn']>): ChildProcess {
    const child = super.spawn(...args);
    this.spawned.push(child);
    return child;
  }
}

interface SharedCluster extends Cluster {
  readonly lab: SharedLab;
}

/** Cluster with a host that runs no agent. */
export interface ClusterWithClient extends Cluster {
  readonly outside: LabHost;
}

let shared: SharedCluster | undefined;
let closesAtEnd = false;

/**
 * Lends a default cluster of `host1` and `host2` to a top-level test, with empty agent logs and a
 * new host outside the cluster. Counters, events and allocated addresses continue from earlier tests.
 *
 * Afterwards, the test's processes, services, networks, secrets and configs are removed. The test
 * must change nothing else. A failed test takes the cluster with it, so the next one gets a new one.
 */
export async function borrowCluster(t: Test): Promise<ClusterWithClient> {
  if (!closesAtEnd) root.teardown(close);
  closesAtEnd = true;
  shared ??= await start();
  const cluster = shared;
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
  for (const agent of cluster.agents) agent.log = '';
  // A new address keeps the test's connections apart from the flows that earlier tests left.
  return { ...cluster, outside: cluster.lab.addHost(`client${cluster.lab.hosts.length}`) };
}

async function start(): Promise<SharedCluster> {
  const lab = new SharedLab();
  try {
    const cluster = await startCluster(lab, 2);
    lab.spawned.length = 0; // The agents outlive each test.
    return { ...cluster, lab };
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

async function removeAll({ api }: LabAgent, kind: string): Promise<void> {
  const objects = (await api.json('GET', `/${kind}`)) as readonly {
    readonly ID?: string;
    readonly Id?: string;
    readonly Ingress?: boolean;
  }[];
  for (const { ID, Id, Ingress } of objects) {
    if (!Ingress) await api.json('DELETE', `/${kind}/${ID ?? Id}`);
  }
}
