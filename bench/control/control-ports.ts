import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { type Cluster, eventually, startCluster } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { buildPackage } from '../package.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';

const PORTS = 1_000;
const FIRST_PORT = 20_000;
/** Number of services that one run creates. */
const CHANGES = 20;
/** Delay between two changes. The manager would send changes within 50 ms as one batch. */
const PAUSE_MS = 200;
const NETWORK = 'bench';

const beside = (ports: number): string => `change-beside-${ports}-ports`;

/** Names of the rows that {@link controlPortsRows} yields. */
export const controlPortsRowNames: readonly string[] = [beside(PORTS)];

/** Names of the baselines that {@link controlPortsRows} compares with. */
export const controlPortsPeers: readonly string[] = [beside(0)];

/**
 * Measures the CPU time that a single-node cluster needs to create a service without ports.
 *
 * One cluster already has a service with {@link PORTS} published ports, and the baseline cluster
 * has no published ports. The runs alternate between the two clusters.
 */
export async function* controlPortsRows({ runs }: BenchOptions): AsyncGenerator<Row> {
  const lab = new Lab();
  const otherLab = new Lab();
  try {
    const many = await startWithPorts(lab, PORTS);
    const none = await startWithPorts(otherLab, 0);
    const times: [number[], number[]] = [[], []];
    for (let run = 0; run < runs; run += 1) {
      times[0].push(await measure(many, run));
      times[1].push(await measure(none, run));
    }
    yield row(beside(PORTS), 'ms', times[0], beside(0), times[1]);
  } finally {
    await Promise.all([lab.close(), otherLab.close()]);
  }
}

async function startWithPorts(lab: Lab, count: number): Promise<Cluster> {
  const cluster = await startCluster(lab, 1, [], await buildPackage());
  const Config = [{ Subnet: '10.50.0.0/16' }];
  const network = { Name: NETWORK, Driver: 'overlay', IPAM: { Config } };
  await cluster.manager.api.json('POST', '/networks/create', { body: network });
  const ports = Array.from({ length: count }, (_, index) => FIRST_PORT + index);
  await createService(cluster, 'published', ports);
  await untilApplied(cluster, 'published');
  return cluster;
}

/** Creates a service without tasks. */
async function createService(
  { manager }: Cluster,
  name: string,
  ports: readonly number[] = [],
): Promise<void> {
  const Ports = ports.map((PublishedPort) => ({ TargetPort: 80, PublishedPort }));
  await manager.api.json('POST', '/services/create', {
    body: {
      Name: name,
      Labels: { 'weft.runtime': 'process' },
      TaskTemplate: { ContainerSpec: { Command: ['true'] }, Networks: [{ Target: NETWORK }] },
      Mode: { Replicated: { Replicas: 0 } },
      ...(ports.length === 0 ? {} : { EndpointSpec: { Ports } }),
    },
  });
}

/**
 * Creates {@link CHANGES} services and returns the agent's CPU time per service, in milliseconds.
 */
async function measure(cluster: Cluster, run: number): Promise<number> {
  const { pid } = cluster.manager;
  const beforeMs = await cpuMs(pid);
  for (let change = 0; change < CHANGES; change += 1) {
    await createService(cluster, `run${run}-${change}`);
    await delay(PAUSE_MS);
  }
  await untilApplied(cluster, `run${run}-${CHANGES - 1}`);
  return ((await cpuMs(pid)) - beforeMs) / CHANGES;
}

/** Waits until the agent has applied its assignments, including the given service. */
async function untilApplied({ manager }: Cluster, service: string): Promise<void> {
  await eventually(`${service} is applied`, async () => {
    const answer = manager.api.json('POST', '/weft/endpoints/confirm', { query: { service } });
    return await answer.catch(() => undefined); // Fails until the agent knows the service.
  });
}

/**
 * Returns the CPU time of a process in milliseconds. The source is /proc/PID/stat, whose unit is 10
 * ms (proc(5)).
 */
async function cpuMs(pid: number): Promise<number> {
  const text = await readFile(`/proc/${pid}/stat`, 'utf8');
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[11]) + Number(fields[12])) * 10;
}
