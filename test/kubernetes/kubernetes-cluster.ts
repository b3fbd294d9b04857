import { type ChildProcess, execFileSync } from 'node:child_process';
import { createHash, generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { isIPv6 } from 'node:net';
import { join } from 'node:path';
import { BUSYBOX_IMAGE, imageFiles } from '../support/docker/docker-images.ts';
import { eventually } from '../support/lab/cluster.ts';
import type { IsolatedHost } from '../support/lab/isolated-host.ts';
import type { Lab, LabHost } from '../support/lab/lab.ts';
import { createNode, logged, POD_IMAGE, STEP_MS, startNode } from './kubernetes-node.ts';

/** Path of the configuration of the cluster's own network plugin. */
export const PRIMARY_CONFIGURATION = '/etc/cni/net.d/10-pods.conflist';
/** Name of the Service whose address the cluster's DNS server knows. */
export const SERVICE_NAME = 'plain';

/** Addresses of a cluster, by the family of its nodes. */
const RANGES = {
  ipv4: {
    pods: '10.244.0.0/16',
    podsOf: (index: number) => `10.244.${index}.0/24`,
    services: '10.96.0.0/24',
    dns: '10.96.0.10',
    service: '10.96.0.80',
    everything: '0.0.0.0/0',
  },
  ipv6: {
    pods: 'fd00:244::/56',
    podsOf: (index: number) => `fd00:244:0:${index}::/64`,
    services: 'fd00:96::/112',
    dns: 'fd00:96::10',
    service: 'fd00:96::80',
    everything: '::/0',
  },
};
const CONTROLLERS = [
  ...['daemonset', 'endpointslice', 'garbagecollector', 'nodelifecycle', 'serviceaccount'],
  ...['deployment', 'disruption', 'replicaset', 'root-ca-cert-publisher', 'statefulset'],
];

/** Returns an address in the form that precedes a port. */
export function bracketed(address: string): string {
  return isIPv6(address) ? `[${address}]` : address;
}

/**
 * Kubernetes cluster in a lab. One host runs the control plane, and dnsmasq as the cluster's DNS
 * server. The pod network consists of the plugins ptp and portmap, and of static routes.
 */
export class KubernetesCluster {
  readonly nodes: IsolatedHost[] = [];
  /** Host of the control plane, which runs no pods. */
  readonly control: LabHost;
  readonly #lab: Lab;
  readonly #programs: string;
  readonly #ranges: (typeof RANGES)['ipv4'];
  readonly #kubeconfig: string;
  readonly #token = randomUUID();
  #apiServer: ChildProcess | undefined;

  /** @param programs - Directory of Kubernetes' programs and Helm. */
  constructor(lab: Lab, programs: string) {
    this.#lab = lab;
    this.#programs = programs;
    this.control = lab.addHost('control');
    this.#ranges = isIPv6(this.control.address) ? RANGES.ipv6 : RANGES.ipv4;
    this.#kubeconfig = join(lab.folder, 'kubeconfig');
  }

  /** ClusterIP that the DNS server returns for {@link SERVICE_NAME}. */
  get serviceAddress(): string {
    return this.#ranges.service;
  }

  /**
   * Starts the control plane and the nodes, and waits until the nodes are ready.
   *
   * @param images - Paths of image archives for the nodes, in addition to {@link POD_IMAGE}.
   */
  async start(names: readonly string[], images: readonly string[]): Promise<void> {
    const hosts = names.map((name) => this.#lab.addHost(name));
    await this.#startControlPlane();
    await this.#startDns();
    const settings = {
      programs: this.#programs,
      kubeconfig: this.#kubeconfig,
      podRange: this.#ranges.pods,
      clusterDns: this.#ranges.dns,
      images: [await this.packImage(BUSYBOX_IMAGE, POD_IMAGE), ...images],
    };
    for (const host of hosts) {
      const node = await createNode(this.#lab, host);
      this.nodes.push(node);
      node.write(PRIMARY_CONFIGURATION, this.primaryConfiguration(node));
      const routes = hosts.flatMap((other, index) =>
        other === host ? [] : [`route add ${this.#ranges.podsOf(index)} via ${other.address}`],
      );
      this.#lab.ip([...routes, `route add default via ${this.control.address}`], host);
    }
    await Promise.all(this.nodes.map((node) => startNode(node, settings)));
    const nodes = names.map((name) => `node/${name}`);
    for (const node of nodes) await this.wait('create', node);
    await this.wait('condition=Ready', ...nodes);
    await this.wait('create', 'serviceaccount/default');
  }

  /** Returns the content of {@link PRIMARY_CONFIGURATION}, in the CNI version of flannel's. */
  primaryConfiguration(node: IsolatedHost): string {
    const subnet = this.#ranges.podsOf(this.nodes.indexOf(node));
    const routes = [{ dst: this.#ranges.everything }];
    const plugins = [
      { type: 'ptp', ipMasq: false, ipam: { type: 'host-local', ranges: [[{ subnet }]], routes } },
      { type: 'portmap', capabilities: { portMappings: true } },
    ];
    return `${JSON.stringify({ cniVersion: '0.3.1', name: 'pods', plugins }, undefined, 2)}\n`;
  }

  /** Runs kubectl. @returns its standard output */
  async kubectl(...args: string[]): Promise<string> {
    return await this.#run('kubectl', args);
  }

  /** Runs Helm. @returns its standard output */
  async helm(...args: string[]): Promise<string> {
    return await this.#run('helm', args);
  }

  /** Waits until objects meet a condition of `kubectl wait`. */
  async wait(condition: string, ...objects: string[]): Promise<void> {
    await this.kubectl('wait', `--for=${condition}`, `--timeout=${STEP_MS}ms`, ...objects);
  }

  /** Creates or changes objects. */
  async apply(...items: object[]): Promise<void> {
    const list = JSON.stringify({ apiVersion: 'v1', kind: 'List', items });
    await this.kubectl('apply', '--filename', this.#file(`${randomUUID()}.json`, list));
  }

  /** Kills the nodes and removes their cgroups. Closing the lab ends the control plane. */
  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.close()));
  }

  async startApiServer(): Promise<void> {
    const at = (name: string): string => join(this.#lab.folder, name);
    this.#apiServer = this.#spawn('kube-apiserver', [
      '--etcd-servers=http://127.0.0.1:2379',
      `--advertise-address=${this.control.address}`,
      `--cert-dir=${at('certificates')}`,
      `--token-auth-file=${this.#file('tokens.csv', `${this.#token},admin,admin,system:masters\n`)}`,
      '--service-account-issuer=https://kubernetes.default.svc',
      `--service-account-key-file=${at('accounts.key')}`,
      `--service-account-signing-key-file=${at('accounts.key')}`,
      `--service-cluster-ip-range=${this.#ranges.services}`,
      '--kubelet-preferred-address-types=InternalIP',
      '--allow-privileged',
      '--authorization-mode=RBAC',
    ]);
    const isReady = () => this.kubectl('get', '--raw=/readyz').catch(() => undefined);
    await eventually('the API server is ready', isReady, STEP_MS);
  }

  async killApiServer(): Promise<void> {
    const exited = once(this.#apiServer!, 'exit');
    this.#apiServer!.kill('SIGKILL');
    await exited;
  }

  /** Returns the body of the API server's response, whatever its status. */
  async get(path: string, ...headers: string[]): Promise<string> {
    const flags = [`Authorization: Bearer ${this.#token}`, ...headers].flatMap((one) => [
      '-H',
      one,
    ]);
    const trust = [
      '--noproxy',
      '*',
      '--cacert',
      join(this.#lab.folder, 'certificates/apiserver.crt'),
    ];
    const url = `https://${bracketed(this.control.address)}:6443${path}`;
    const file = join(this.#lab.folder, randomUUID());
    await this.#lab.exec(
      this.control,
      ['curl', '-sSg', '-o', file, ...trust, ...flags, url],
      STEP_MS,
    );
    return readFileSync(file, 'utf8');
  }

  async #run(program: string, args: readonly string[]): Promise<string> {
    const env = ['env', '-i', `HOME=${this.#lab.folder}`, `KUBECONFIG=${this.#kubeconfig}`];
    const command = [...env, join(this.#programs, program), ...args];
    return (await this.#lab.exec(this.control, command, 2 * STEP_MS)).stdout;
  }

  async #startControlPlane(): Promise<void> {
    const at = (name: string): string => join(this.#lab.folder, name);
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    this.#file('accounts.key', `${privateKey.export({ type: 'sec1', format: 'pem' })}`);
    this.#spawn('etcd', [`--data-dir=${at('etcd')}`]);
    const server = `https://${bracketed(this.control.address)}:6443`;
    const cluster = { server, 'certificate-authority': at('certificates/apiserver.crt') };
    const kubeconfig = {
      apiVersion: 'v1',
      kind: 'Config',
      clusters: [{ name: 'lab', cluster }],
      users: [{ name: 'admin', user: { token: this.#token } }],
      contexts: [{ name: 'lab', context: { cluster: 'lab', user: 'admin' } }],
      'current-context': 'lab',
    };
    writeFileSync(this.#kubeconfig, JSON.stringify(kubeconfig), { mode: 0o600 });
    await this.startApiServer();
    const common = [`--kubeconfig=${this.#kubeconfig}`, '--leader-elect=false', '--secure-port=0'];
    this.#spawn('kube-scheduler', common);
    this.#spawn('kube-controller-manager', [
      ...common,
      `--controllers=${CONTROLLERS.join(',')}`,
      `--root-ca-file=${at('certificates/apiserver.crt')}`,
      `--flex-volume-plugin-dir=${at('volume-plugins')}`,
      `--node-monitor-grace-period=${STEP_MS}ms`,
    ]);
  }

  /** Starts dnsmasq behind a ClusterIP, so that the queries of pods pass through kube-proxy. */
  async #startDns(): Promise<void> {
    const { address } = this.control;
    const { dns, service, podsOf } = this.#ranges;
    const nodes = this.#lab.hosts.filter((host) => host !== this.control);
    const routes = nodes.map((node, index) => `route add ${podsOf(index)} via ${node.address}`);
    this.#lab.ip(routes, this.control);
    this.#spawn('dnsmasq', [
      ...['--no-daemon', '--conf-file=', '--no-resolv', '--no-hosts', '--local=/#/'],
      `--host-record=${SERVICE_NAME}.default.svc.cluster.local,${service}`,
    ]);
    const ports = [{ port: 53, protocol: 'UDP' }];
    await this.apply(
      {
        apiVersion: 'v1',
        kind: 'Service',
        metadata: { name: 'dns' },
        spec: { clusterIP: dns, ports },
      },
      {
        apiVersion: 'discovery.k8s.io/v1',
        kind: 'EndpointSlice',
        metadata: { name: 'dns', labels: { 'kubernetes.io/service-name': 'dns' } },
        addressType: isIPv6(address) ? 'IPv6' : 'IPv4',
        endpoints: [{ addresses: [address] }],
        ports: ports.map((port) => ({ ...port, name: '' })),
      },
    );
  }

  /** Packs an image of the tests in the format of `docker save`. @returns the archive's path */
  async packImage(image: string, tag: string, command = ['sleep', '2147483647']): Promise<string> {
    const layer = await imageFiles(image);
    const config = {
      architecture: process.arch === 'x64' ? 'amd64' : process.arch,
      os: 'linux',
      config: { Cmd: command, Env: ['PATH=/bin'] },
      rootfs: {
        type: 'layers',
        diff_ids: [`sha256:${createHash('sha256').update(layer).digest('hex')}`],
      },
    };
    const manifest = [{ Config: 'config.json', RepoTags: [tag], Layers: ['layer.tar'] }];
    const folder = join(this.#lab.folder, 'image');
    mkdirSync(folder, { recursive: true });
    this.#file('image/layer.tar', layer);
    this.#file('image/config.json', JSON.stringify(config));
    this.#file('image/manifest.json', JSON.stringify(manifest));
    const archive = `${folder}-${randomUUID()}.tar`;
    execFileSync('tar', ['-C', folder, '-cf', archive, '.']);
    return archive;
  }

  /** Starts a program on the control host, with a log in the lab's folder. */
  #spawn(name: string, args: readonly string[]): ChildProcess {
    const command = logged(this.#programs, join(this.#lab.folder, `${name}.log`), [name, ...args]);
    return this.#lab.spawn(this.control, command, { stdio: 'ignore' });
  }

  #file(name: string, content: string | Buffer): string {
    const path = join(this.#lab.folder, name);
    writeFileSync(path, content);
    return path;
  }
}
