// Demo of weft on three hosts with one agent each: `npm run demo [-- --keep] [-- --json]`. It shows
// a published port, a VIP, overlay throughput and failover. With HAProxy, it also shows a host name.

import { parseArgs } from 'node:util';
import { findExecutable, SYSTEM_PATH } from '../src/io/process.ts';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
  taskNetns,
} from '../test/support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../test/support/lab/lab.ts';
import { Lines } from '../test/support/lab/lines.ts';

const REPLICAS = 3;
const REQUESTS = 300;
const PUBLISHED_PORT = 8080;
const HOST_NAME = 'web.example.com';
const GIGABYTE = 1_000_000_000;
/** Timeout of the 1 GB transfer. An emulated machine transfers only a few megabytes per second. */
const TRANSFER_MS = 900_000;
/**
 * Period for which the client keeps sending requests after a host fails. The period exceeds the
 * longest allowed failover.
 */
const AFTER_CUT_MS = 12_000;
const NODE = process.execPath;
const SERVER = new URL('./server.ts', import.meta.url).pathname;
const CLIENT = new URL('./client.ts', import.meta.url).pathname;

interface Result {
  readonly atMs: number;
  readonly tookMs: number;
  readonly ok: boolean;
  readonly task?: string;
  readonly client?: string;
}

/** Results of the requests to the host name. */
interface NameReport {
  readonly name: string;
  readonly requests: number;
  readonly replicas: number;
  readonly clientAddress: string;
}

/** Results of the demo. `--json` prints this object as one line. */
interface Report {
  readonly nodes: number;
  readonly replicas: number;
  readonly publishedRequests: number;
  readonly publishedFailed: number;
  readonly vipRequests: number;
  readonly vipFailed: number;
  readonly perReplica: Readonly<Record<string, number>>;
  readonly clientAddressesSeen: readonly string[];
  /** Absent without HAProxy. */
  readonly byName: NameReport | undefined;
  readonly gbitPerSecond: number;
  readonly failoverMs: number;
  readonly seconds: number;
}

const { values: flags } = parseArgs({
  options: { keep: { type: 'boolean', default: false }, json: { type: 'boolean', default: false } },
});
/**
 * Prints progress. With `--json`, progress goes to standard error, so that standard output holds
 * only the report.
 */
const print = flags.json ? console.error : console.log;

async function requests(
  lab: Lab,
  from: string | LabHost,
  args: readonly string[],
): Promise<readonly Result[]> {
  const command = [NODE, CLIENT, '--total', String(REQUESTS), ...args];
  return JSON.parse((await lab.exec(from, command, 120_000)).stdout) as Result[];
}

/** Returns the network namespace and address of the service's task on the node of `agent`. */
async function taskOn(
  cluster: Cluster,
  agent: LabAgent,
  service: string,
): Promise<{ readonly netns: string; readonly address: string }> {
  const tasks = (await cluster.manager.api.json('GET', '/tasks', {
    query: { filters: JSON.stringify({ service: [service], 'desired-state': ['running'] }) },
  })) as readonly {
    readonly ID: string;
    readonly NodeID: string;
    readonly NetworksAttachments?: readonly { readonly Addresses: readonly string[] }[];
  }[];
  const nodes = await cluster.manager.list('node', 'ls');
  const nodeId = nodes.find((node) => node.Hostname === agent.host.name)?.ID ?? '';
  const task = tasks.find(({ NodeID }) => NodeID.startsWith(nodeId));
  if (task === undefined) throw new Error(`No task of ${service} runs on ${agent.host.name}`);
  const [address = ''] = task.NetworksAttachments?.[0]?.Addresses ?? [];
  return {
    netns: taskNetns(cluster.lab, agent, task.ID),
    address: address.replace(/\/.*$/, ''),
  };
}

async function vipOf({ manager }: Cluster, service: string): Promise<string> {
  const { Endpoint } = (await manager.api.json('GET', `/services/${service}`)) as {
    readonly Endpoint: { readonly VirtualIPs: readonly { readonly Addr: string }[] };
  };
  return Endpoint.VirtualIPs[0]?.Addr.replace(/\/.*$/, '') ?? '';
}

/**
 * Transfers one gigabyte over TCP between tasks on two hosts, and returns the throughput in Gbit/s.
 */
async function moveGigabyte(lab: Lab, cluster: Cluster): Promise<number> {
  const [, second, third] = cluster.agents;
  if (second === undefined || third === undefined) throw new Error('Three hosts are needed');
  const from = await taskOn(cluster, second, 'web');
  const to = await taskOn(cluster, third, 'web');
  const server = new Lines(lab.spawn(to.netns, ['iperf3', '-s', '-1', '--forceflush']));
  await server.until(/Server listening/);
  const command = ['iperf3', '-c', to.address, '-n', String(GIGABYTE), '-J'];
  const { end } = JSON.parse((await lab.exec(from.netns, command, TRANSFER_MS)).stdout) as {
    readonly end: { readonly sum_received: { readonly bits_per_second: number } };
  };
  return end.sum_received.bits_per_second / 1e9;
}

/**
 * Takes a host's link down and kills its agent, while a client keeps sending requests to the other
 * hosts.
 *
 * @returns the milliseconds from the failure until the last slow or failed request ended, and the
 *   request counts
 */
async function failover(
  lab: Lab,
  client: LabHost,
  victim: LabAgent,
  urls: readonly string[],
): Promise<{ readonly failoverMs: number; readonly failed: number; readonly total: number }> {
  const child = lab.spawn(client, [NODE, CLIENT, '--until-stdin-ends', ...urls]);
  const lines = new Lines(child);
  await new Promise((resolve) => setTimeout(resolve, 500));
  const cutAtMs = Date.now();
  lab.setLink(victim.host, false);
  await victim.kill();
  await new Promise((resolve) => setTimeout(resolve, AFTER_CUT_MS));
  child.stdin?.end();
  const results = JSON.parse(await lines.next()) as Result[];
  // A request that needed a SYN retransmission counts as part of the outage until its response
  // arrives.
  const slow = results.filter(({ ok, tookMs }) => !ok || tookMs > 500);
  const lastMs = Math.max(cutAtMs, ...slow.map(({ atMs, tookMs }) => atMs + tookMs));
  return {
    failoverMs: lastMs - cutAtMs,
    failed: results.filter(({ ok }) => !ok).length,
    total: results.length,
  };
}

async function createServices(cluster: Cluster): Promise<void> {
  const { manager } = cluster;
  await manager.weft('network', 'create', '-d', 'overlay', '--subnet', '10.5.0.0/24', 'app');
  const process = ['--runtime', 'process', '--network', 'app'];
  const web = ['--name', 'web', '--replicas', String(REPLICAS), '-p', `${PUBLISHED_PORT}:80`];
  await manager.weft('service', 'create', '-q', ...web, ...process, '--', NODE, SERVER, '80');
  const caller = ['--name', 'caller', '--constraint', 'node.role==manager'];
  await manager.weft('service', 'create', '-q', ...caller, ...process, '--', 'sleep', 'infinity');
}

/** Waits until the service responds at every URL. */
async function untilServed(
  lab: Lab,
  client: LabHost,
  urls: readonly string[],
  ...curlFlags: string[]
): Promise<void> {
  for (const url of urls) {
    await eventually(`${url} answers`, async () =>
      lab.exec(client, ['curl', '-sf', '-m', '2', ...curlFlags, url]).catch(() => undefined),
    );
  }
}

/**
 * Routes a host name to the service, and requests that name from every host.
 *
 * @returns undefined if HAProxy is not installed
 * @throws {Error} if a request fails, or a server does not learn the client's address
 */
async function serveByName(cluster: Cluster, client: LabHost): Promise<NameReport | undefined> {
  const { lab, manager, agents } = cluster;
  if (!(await findExecutable('haproxy', SYSTEM_PATH, '/')).found) return undefined;
  print(`Enabling the HTTP proxy, and sending ${REQUESTS} requests to http://${HOST_NAME} …`);
  await manager.weft('service', 'update', '--detach', '--http', `${HOST_NAME}:80`, 'web');
  await manager.weft('http', 'enable', '--detach', '--runtime', 'process', '--no-acme');
  const urls = agents.map(({ host }) => `http://${host.address}/`);
  await untilServed(lab, client, urls, '-H', `Host: ${HOST_NAME}`);
  const results = await requests(lab, client, ['--host', HOST_NAME, ...urls]);
  const wrong = results.find((result) => !result.ok || result.client !== client.address);
  if (wrong !== undefined) {
    throw new Error(
      `Cannot serve ${HOST_NAME}: got ${JSON.stringify(wrong)}, expected an answer to ${client.address}`,
    );
  }
  const replicas = new Set(results.map(({ task }) => task)).size;
  return { name: HOST_NAME, requests: results.length, replicas, clientAddress: client.address };
}

function describeName(byName: NameReport | undefined): string {
  if (byName === undefined) return 'skipped, because haproxy is not installed';
  const { name, requests, replicas, clientAddress } = byName;
  return `${requests} to ${name}, all answered, by ${replicas} replicas that saw ${clientAddress}`;
}

async function demo(lab: Lab): Promise<Report> {
  const startedAt = performance.now();
  print('Creating three hosts with one agent each, and an external client …');
  const client = lab.addHost('client');
  const cluster = await startCluster(lab, 3);
  print('Creating network "app" and service "web" of three replicas, published on port 8080 …');
  await createServices(cluster);
  const urls = cluster.agents.map(({ host }) => `http://${host.address}:${PUBLISHED_PORT}/`);
  await untilServed(lab, client, urls);

  print(`Sending ${REQUESTS} requests from the client (${client.address}) to the three hosts …`);
  const published = await requests(lab, client, urls);
  const vip = await vipOf(cluster, 'web');
  print(`Sending ${REQUESTS} requests from a fourth task to the VIP ${vip} …`);
  const caller = await taskOn(cluster, cluster.manager, 'caller');
  const internal = await requests(lab, caller.netns, [`http://${vip}/`]);
  const byName = await serveByName(cluster, client);
  print('Transferring 1 GB over TCP between tasks on two hosts …');
  const gbitPerSecond = await moveGigabyte(lab, cluster);

  const [first, second, victim] = cluster.agents;
  if (victim === undefined) throw new Error('Three hosts are needed');
  print(`Killing ${victim.host.name}, with its agent and its replica, while requests continue …`);
  const cut = await failover(lab, client, victim, urls.slice(0, 2));
  print(
    `  ${cut.total} requests to ${first?.host.name} and ${second?.host.name} meanwhile: ${cut.failed} failed, normal again after ${cut.failoverMs} ms`,
  );
  if (flags.keep) {
    lab.setLink(victim.host, true);
    await victim.start();
  }
  const perReplica = Object.groupBy([...published, ...internal], ({ task }) => task ?? 'none');
  return {
    nodes: cluster.agents.length,
    replicas: REPLICAS,
    publishedRequests: published.length,
    publishedFailed: published.filter(({ ok }) => !ok).length,
    vipRequests: internal.length,
    vipFailed: internal.filter(({ ok }) => !ok).length,
    perReplica: Object.fromEntries(
      Object.entries(perReplica).map(([task, answered]) => [task, answered?.length ?? 0]),
    ),
    clientAddressesSeen: [...new Set(published.map((result) => result.client ?? 'none'))],
    byName,
    gbitPerSecond: Number(gbitPerSecond.toFixed(2)),
    failoverMs: cut.failoverMs,
    seconds: Number(((performance.now() - startedAt) / 1_000).toFixed(1)),
  };
}

function printTable(report: Report): void {
  const replicas = Object.entries(report.perReplica).map(([task, count]) => `${task} ${count}`);
  const lines: readonly (readonly [string, string])[] = [
    ['hosts', String(report.nodes)],
    ['requests to published port', `${report.publishedRequests}, ${report.publishedFailed} failed`],
    ['requests to VIP', `${report.vipRequests}, ${report.vipFailed} failed`],
    ...replicas.map((text, index): [string, string] => [index === 0 ? 'answered by' : '', text]),
    ['client address that the servers saw', report.clientAddressesSeen.join(', ')],
    ['requests by host name', describeName(report.byName)],
    ['1 GB between hosts', `${report.gbitPerSecond} Gbit/s`],
    ['host killed, normal again after', `${report.failoverMs} ms`],
    ['whole demo', `${report.seconds} s`],
  ];
  print('');
  for (const [name, text] of lines) print(`${name.padEnd(36)}  ${text}`);
}

/** Keeps the lab running until Ctrl-C, and prints commands for exploring the cluster. */
async function keep(lab: Lab, { byName }: Report): Promise<void> {
  const [, ...hosts] = lab.hosts;
  const weft = new URL('../bin/weft.mjs', import.meta.url).pathname;
  const socket = `${lab.folder}/${hosts[0]?.name}-run/weft.sock`;
  print('\nThe lab keeps running until Ctrl-C. Try these commands:');
  print(`  export WEFT_HOST=unix://${socket}`);
  for (const command of ['status', 'node ls', 'service ps web', 'service logs web']) {
    print(`  ${weft} ${command}`);
  }
  const curl = `  ip netns exec ${lab.hosts[0]?.netns} curl http://${hosts[0]?.address}`;
  print(`${curl}:${PUBLISHED_PORT}/`);
  if (byName !== undefined) print(`${curl}/ -H 'Host: ${byName.name}'`);
  print(`  ${weft} dashboard    # the browser must run in the namespace ${hosts[0]?.netns}`);
  for (const host of hosts) print(`  ip netns exec ${host.netns} nft list table inet weft`);
  // Wait forever. The lab cleans itself up when a signal stops the process.
  setInterval(() => {}, 60_000);
  await new Promise(() => {});
}

if (!canMakeLab()) {
  console.error('Cannot run the demo: its hosts are network namespaces, which need root');
  process.exit(1);
}
const lab = new Lab();
try {
  const report = await demo(lab);
  printTable(report);
  if (flags.json) console.log(JSON.stringify(report));
  if (flags.keep) await keep(lab, report);
} finally {
  print('Cleaning up …');
  await lab.close();
}
