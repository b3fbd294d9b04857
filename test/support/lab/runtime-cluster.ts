import { chmodSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Test } from 'tap';
import { SPARES } from '../../../src/node/session/address-leases.ts';
import type { Attachment } from '../../../src/protocol/messages/attachment-messages.ts';
import { allReady, eventually, LabAgent, WEFT } from './cluster.ts';
import type { Terminal } from './guide-terminals.ts';
import type { IsolatedHost } from './isolated-host.ts';
import { Lab, type LabHost } from './lab.ts';
import { NETWORK_STATE } from './network-state.ts';
import { PodmanHost } from './podman-host.ts';

/** Timeout of one step of a test with a container runtime, on a busy machine. */
export const STEP_MS = 120_000;
/** Name of the host outside the cluster. */
export const OUTSIDE_NAME = 'outside.example';
/** Path at which all runtimes find the plugin. */
export const PLUGIN_PATH = '/opt/cni/bin/weft-cni';
/** Command that runs the plugin under test. */
export const PLUGIN_COMMAND: string = `'${process.execPath}' '${join(dirname(WEFT), 'weft-cni.mjs')}'`;

/** Checkout, which takes the place of /usr/share/doc/weft. */
export const DOCUMENTS: string = join(import.meta.dirname, '../../..');

/** Host with an agent at the default socket, the CNI plugin, and podman. */
export interface RuntimeNode {
  readonly host: LabHost;
  readonly system: IsolatedHost;
  readonly podman: PodmanHost;
  readonly agent: LabAgent;
}

/** Cluster of two hosts. The functions here expect its guide to create the network `shop`. */
export interface RuntimeCluster {
  readonly lab: Lab;
  /** The manager and a worker. */
  readonly nodes: readonly [RuntimeNode, RuntimeNode];
  /** Host that is no node. The nodes use its address as their name server. */
  readonly outside: LabHost;
}

/** Starts a cluster, and removes the cluster when the test ends. */
export async function startRuntimeCluster(t: Pick<Test, 'teardown'>): Promise<RuntimeCluster> {
  const lab = new Lab();
  const hosts: PodmanHost[] = [];
  t.teardown(() => Promise.all(hosts.map((host) => host.close())).finally(() => lab.close()));
  const outside = lab.addHost('outside');
  const start = async (name: string): Promise<RuntimeNode> => {
    const podman = await PodmanHost.start(lab, name);
    hosts.push(podman);
    const { system } = podman;
    const agent = new LabAgent(lab, system.host, system.command([process.execPath, WEFT]));
    system.write('/etc/resolv.conf', `nameserver ${outside.address}\n`);
    symlinkSync(agent.runDirectory, system.path('/run/weft'));
    installScript(system, PLUGIN_PATH, `exec ${PLUGIN_COMMAND} "$@"`);
    await agent.start();
    return { host: system.host, system, podman, agent };
  };
  const nodes = await Promise.all([start('host1'), start('host2')]);
  const [{ agent: manager }, { agent: worker }] = nodes;
  await manager.weft('init');
  const token = (await manager.weft('join-token', '--quiet', 'worker')).stdout.trim();
  await worker.weft('join', '--token', token, manager.host.address);
  await allReady(manager, nodes.length);
  return { lab, nodes, outside };
}

/** Makes the outside host answer DNS queries for {@link OUTSIDE_NAME}, and HTTP with its name. */
export function serveOutside({ lab, outside }: RuntimeCluster): void {
  const dns = ['--no-daemon', '--conf-file=/dev/null', '--no-resolv', '--no-hosts', '--local=/#/'];
  const record = `--host-record=${OUTSIDE_NAME},${outside.address}`;
  lab.spawn(outside, ['dnsmasq', ...dns, record], { stdio: 'ignore' });
  const folder = join(lab.folder, 'www');
  mkdirSync(folder);
  writeFileSync(join(folder, 'index.html'), OUTSIDE_NAME);
  lab.spawn(outside, ['busybox', 'httpd', '-f', '-h', folder], { stdio: 'ignore' });
}

/** Writes an executable shell script on a host. */
export function installScript(system: IsolatedHost, path: string, script: string): void {
  system.write(path, `#!/bin/sh\n${script}\n`);
  chmodSync(system.path(path), 0o755);
}

/** Returns a terminal on a node, for the steps of a guide. */
export function terminalOf({ host, system }: RuntimeNode): Terminal {
  return {
    name: host.name,
    exec: (command) => system.exec(command, 3 * STEP_MS),
    profile: `weft() { '${process.execPath}' '${WEFT}' "$@"; }`,
  };
}

/** Replaces the package's folder and the addresses in a guide's step. 192.0.2.11 is host1. */
export function forLab({ nodes }: RuntimeCluster, step: string): string {
  return step
    .replace('/usr/share/doc/weft', DOCUMENTS)
    .replace('192.0.2.11', nodes[0].host.address)
    .replace('192.0.2.12', nodes[1].host.address);
}

/** Lists the attachments of a node. */
export async function attachmentsOf({ agent }: RuntimeNode): Promise<readonly Attachment[]> {
  return (await agent.api.json('GET', '/weft/attachments')) as readonly Attachment[];
}

/** Repeats a request until it returns a text that matches `pattern`, and returns that text. */
export async function answer(request: () => Promise<string>, pattern: RegExp): Promise<string> {
  let text = '';
  const probe = async () => {
    text = await request().catch(String);
    return pattern.test(text) ? text : undefined;
  };
  return await eventually(String(pattern), probe, STEP_MS).catch((cause: unknown) => {
    throw new Error(`Expected ${pattern}, got: ${text}`, { cause });
  });
}

/** Requests a URL from a lab host, and returns the body. */
export async function curl(lab: Lab, host: LabHost | string, url: string): Promise<string> {
  return (await lab.exec(host, ['curl', '--noproxy', '*', '-fsS', '--max-time', '5', url])).stdout;
}

/**
 * Reads the attachments, interfaces, routes and rules of each node. The result omits the bridges and
 * iptables rules of the reference plugins, which never remove them.
 */
export async function hostStates({ lab, nodes }: RuntimeCluster): Promise<object> {
  const stateOf = async (node: RuntimeNode) => ({
    attachments: (await attachmentsOf(node)).map(({ name }) => name).sort(),
    kernel: (await lab.exec(node.host, ['sh', '-c', NETWORK_STATE])).stdout
      .replace(/^table ip6? (nat|filter) \{$.*?^\}\n/gms, '')
      // nft lists tables in the order of their creation, and the agent replaces them one by one.
      .split(/^(table .*?^\}\n)/ms)
      .sort()
      .join('')
      .split('\n')
      .filter((line) => !/\bcni-/.test(line)),
  });
  return await Promise.all(nodes.map(stateOf));
}

/** Counts the allocated addresses of `shop` that no attachment, task, VIP or spare accounts for. */
async function leakedAddresses({ nodes }: RuntimeCluster): Promise<number> {
  const get = (path: string) => nodes[0].agent.api.json('GET', path);
  const { Status } = (await get('/networks/shop')) as {
    Status: { IPAM: { Subnets: Record<string, { IPsInUse: number }> } };
  };
  let leaked = Math.max(...Object.values(Status.IPAM.Subnets).map(({ IPsInUse }) => IPsInUse));
  // Each service and each task of these tests has one address on the network.
  for (const path of ['/services', '/tasks']) leaked -= ((await get(path)) as unknown[]).length;
  for (const node of nodes) {
    const file = readFileSync(join(node.agent.stateDirectory, 'address-leases.json'), 'utf8');
    const { leases } = JSON.parse(file) as { leases: readonly { holder?: string }[] };
    const spares = leases.filter(({ holder }) => holder === undefined);
    leaked -= Math.min(spares.length, SPARES) + (await attachmentsOf(node)).length;
  }
  return leaked;
}

/** Asserts that {@link hostStates} returns to an earlier result, and that no address leaks. */
export async function returnsTo(t: Test, cluster: RuntimeCluster, before: object): Promise<void> {
  const wanted = { hosts: before, leakedAddresses: 0 };
  let state = {};
  const isEqual = async () => {
    state = { hosts: await hostStates(cluster), leakedAddresses: await leakedAddresses(cluster) };
    return isDeepStrictEqual(state, wanted) || undefined;
  };
  // The assertion reports a timeout, with the difference.
  await eventually('the state is as before', isEqual, STEP_MS).catch(t.comment.bind(t));
  t.strictSame(state, wanted, 'no address, interface, route or rule is left');
}
