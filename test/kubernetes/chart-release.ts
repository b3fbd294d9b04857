// WEFT_TEST_IMAGE names an image archive to use instead of a new one. With WEFT_TEST_FAMILY=ipv6,
// the cluster has only IPv6 addresses.
import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import { installKubernetes } from '../../scripts/kubernetes-tools.ts';
import { CHART } from '../../scripts/render-chart.ts';
import { readWho, type Who } from '../support/docker/docker-images.ts';
import { eventually } from '../support/lab/cluster.ts';
import type { Terminal } from '../support/lab/guide-terminals.ts';
import type { IsolatedHost } from '../support/lab/isolated-host.ts';
import { Lab, type LabHost } from '../support/lab/lab.ts';
import { bracketed, KubernetesCluster } from './kubernetes-cluster.ts';
import { POD_IMAGE, STEP_MS } from './kubernetes-node.ts';

export const ARCHITECTURE = process.arch === 'x64' ? 'amd64' : process.arch;
export const IS_IPV6 = process.env.WEFT_TEST_FAMILY === 'ipv6';
/** Flags of a network. weft sees a pod's DNS queries only in the families of the pod's network. */
export const NETWORK_FLAGS = ['--attachable', ...(IS_IPV6 ? ['--ipv6'] : [])];
const SELECTOR = '--selector=app.kubernetes.io/name=weft';

export const words = (text: string): string[] => text.split(/\s+/).filter(Boolean);

/** Waits until a probe returns true. A probe that fails counts as false. */
export async function until(what: string, probe: () => Promise<boolean>): Promise<void> {
  await eventually(what, async () => (await probe().catch(() => false)) || undefined, STEP_MS);
}

/** Builds a package of a checkout into a new folder. @returns the path of its file */
export function buildPackage(format: 'oci' | 'deb', output: string, checkout = '.'): string {
  const flags = ['--arch', ARCHITECTURE, '--format', format, '--fast', '--output', output];
  execFileSync(process.execPath, [join(checkout, 'scripts/package/main.ts'), ...flags]);
  return join(output, readdirSync(output).find((name) => /^weft(?:_|-\d)/.test(name)) ?? '');
}

/**
 * Returns the cluster of a test file, and the commands for the release `weft` in `kube-system`.
 * The cluster starts before the first test, and ends after the last. A failed test prints its logs.
 *
 * @param names - Names of the nodes.
 * @param hasImage - False if the nodes start without weft's image.
 */
export function chartRelease(names: readonly string[] = ['one', 'two'], { hasImage = true } = {}) {
  const lab = new Lab({ ipv4: !IS_IPV6 });
  const cluster = new KubernetesCluster(lab, installKubernetes());
  const system = (...args: string[]) => cluster.kubectl('--namespace=kube-system', ...args);
  const release = (...args: string[]) => cluster.helm('--namespace=kube-system', ...args);
  const inPod = (pod: string, ...command: string[]) =>
    cluster.kubectl('exec', pod, '--', ...command);

  const weftImage = () =>
    process.env.WEFT_TEST_IMAGE ?? buildPackage('oci', join(lab.folder, 'packages'));

  tap.before(() => cluster.start(names, hasImage ? [weftImage()] : []));
  tap.afterEach(async (t) => {
    if (t.passing()) return;
    tap.comment(await cluster.kubectl('get', 'events', '--all-namespaces').catch(String));
    const logs = ['logs', SELECTOR, '--all-containers', '--prefix', '--tail=40'];
    tap.comment(await system(...logs).catch(String));
  });
  tap.teardown(async () => {
    await cluster.stop();
    await lab.close();
  });

  /** Gives the nodes an image of the tests under another name. */
  async function importImage(image: string, tag: string, command?: string[]): Promise<void> {
    const archive = await cluster.packImage(image, tag, command);
    for (const node of cluster.nodes) {
      await node.exec(['ctr', '--namespace=k8s.io', 'images', 'import', archive], STEP_MS);
    }
  }

  /** Returns a terminal on a host, with `kubectl` and `helm`. Its home is the lab's folder. */
  function terminalOn(host: LabHost, profile: string): Terminal {
    const path = `PATH=${installKubernetes()}:/usr/bin:/bin`;
    const env = ['env', '-i', path, `HOME=${lab.folder}`, `KUBECONFIG=${lab.folder}/kubeconfig`];
    const exec = (command: readonly string[]) => lab.exec(host, [...env, ...command], 2 * STEP_MS);
    return { name: host.name, exec, profile };
  }

  async function rolledOut(): Promise<void> {
    await system('rollout', 'status', 'daemonset/weft', `--timeout=${STEP_MS}ms`);
  }

  /** Installs a chart with the first node as its manager, and waits until all nodes have joined. */
  async function install(values: readonly string[] = [], chart = CHART): Promise<void> {
    const [first] = cluster.nodes as [IsolatedHost];
    const pools = IS_IPV6 ? ['--set=addressPools={10.213.0.0/16,fd00:213::/48}'] : [];
    const manager = `--set=manager=${first.host.address}`;
    await release('install', 'weft', chart, manager, ...pools, ...values);
    await rolledOut();
    const joinToken = () => weft(first, 'join-token', '--quiet', 'worker').catch(() => undefined);
    const token = await eventually('the manager runs', joinToken, STEP_MS);
    await system('create', 'secret', 'generic', 'weft-join-token', `--from-literal=token=${token}`);
    for (const { host } of cluster.nodes) {
      const state = () => weft(first, 'node', 'inspect', '--format={{.Status.State}}', host.name);
      await until(`${host.name} has joined`, async () => (await state()) === 'ready\n');
    }
  }

  async function upgrade(...values: string[]): Promise<void> {
    await release('upgrade', 'weft', CHART, '--reset-then-reuse-values', ...values);
    await rolledOut();
  }

  async function weftPods(...flags: string[]): Promise<string[]> {
    return words(await system('get', 'pods', SELECTOR, '--output=name', ...flags));
  }

  /** Runs a weft command in the DaemonSet's pod of a node. */
  async function weft({ host }: IsolatedHost, ...args: string[]): Promise<string> {
    const [pod = ''] = await weftPods(`--field-selector=spec.nodeName=${host.name}`);
    return await system('exec', pod, '--container=agent', '--', 'weft', ...args);
  }

  /** Starts a pod whose web server reports its host name and its client. */
  async function startPod(name: string, { host }: IsolatedHost, metadata = {}): Promise<void> {
    const containers = [{ name, image: POD_IMAGE, command: ['serve'] }];
    const spec = { nodeName: host.name, containers };
    await cluster.apply({ apiVersion: 'v1', kind: 'Pod', metadata: { name, ...metadata }, spec });
    await cluster.wait('condition=Ready', `pod/${name}`);
  }

  async function ask(pod: string, target: string): Promise<Who> {
    const url = `http://${bracketed(target)}`;
    return readWho(await inPod(pod, 'timeout', '30', 'wget', '-qO-', url));
  }

  async function reaches(pod: string, target: string, server: string): Promise<void> {
    const isServer = async () => (await ask(pod, target)).hostname === server;
    await until(`${pod} reaches ${target}`, isServer);
  }

  async function interfacesOf(pod: string): Promise<string[]> {
    return words(await inPod(pod, 'ls', '/sys/class/net'));
  }

  return {
    ...{ lab, cluster, system, release, rolledOut, install, upgrade, weftPods, weft },
    ...{ inPod, startPod, ask, reaches, interfacesOf, weftImage, importImage, terminalOn },
  };
}
