import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { eventually } from '../support/cluster.ts';
import { EngineNamespaces, engineCgroup } from '../support/engine-namespaces.ts';
import type { Lab, LabHost } from '../support/lab.ts';

/** Image with busybox. Its default command sleeps, so it also serves as the sandbox image. */
export const POD_IMAGE = 'docker.io/weft/busybox:test';
/** Deadline of every step of the cluster, which starts slowly on a busy machine. */
export const STEP_MS = 300_000;

/** Shell function that moves the shell into the cgroup `$1` of every hierarchy. */
const JOIN_CGROUP = `
  join_cgroup() {
    for tree in $(findmnt -rn -t cgroup,cgroup2 -o TARGET); do
      mkdir -p "$tree/$1"
      for file in cpuset.cpus cpuset.mems; do
        [ ! -e "$tree/$1/tasks" ] || [ ! -e "$tree/$file" ] || cat "$tree/$file" >"$tree/$1/$file"
      done
      echo $$ >"$tree/$1/cgroup.procs"
    done
  }`;

/**
 * Shell script that confines the node. The kubelet sees only the node's cgroups, and cannot write
 * the machine's sysctls. It finds the values that it insists on in plain files.
 */
const CONFINE = `
  trees=$(findmnt -rn -t cgroup,cgroup2 -o TARGET,FSTYPE,FS-OPTIONS)
  umount --lazy /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  echo "$trees" | while read -r tree type options; do
    mkdir -p "$tree"
    mount -t "$type" -o "$options" "$type" "$tree"
  done
  for part in vm kernel fs; do mount --bind -o ro /proc/sys/$part /proc/sys/$part; done
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \\
      kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "\${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/\${setting%=*}"
  done
  mkdir -p "$1/lib" "$1/logs" /opt/cni
  mount --bind "$1/lib" /var/lib
  mount --bind "$1/logs" /var/log
  cp -r /usr/lib/cni /opt/cni/bin
  rm -rf /etc/cni /etc/weft
  mkdir -p /etc/cni/net.d
  mount --make-rshared /
  sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1`;

const CONTAINERD_SETTINGS = `version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "${POD_IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/opt/cni/bin"
conf_dir = "/etc/cni/net.d"
`;

/** Settings that a node takes from its cluster. */
export interface NodeSettings {
  /** Directory of Kubernetes' programs. */
  readonly programs: string;
  readonly kubeconfig: string;
  /** Range of the pods of all nodes. */
  readonly podRange: string;
  readonly clusterDns: string;
  /** Paths of the image archives to import. */
  readonly images: readonly string[];
}

/**
 * Kubernetes node on a lab host: containerd, the kubelet and kube-proxy in private mount, PID, UTS,
 * IPC and cgroup namespaces.
 */
export class KubernetesNode {
  readonly host: LabHost;
  readonly #lab: Lab;
  readonly #folder: string;
  readonly #namespaces: EngineNamespaces;

  private constructor(lab: Lab, folder: string, namespaces: EngineNamespaces) {
    this.host = namespaces.host;
    this.#lab = lab;
    this.#folder = folder;
    this.#namespaces = namespaces;
  }

  /** Creates the node's namespaces. {@link KubernetesNode.start} starts its programs. */
  static async create(lab: Lab, host: LabHost): Promise<KubernetesNode> {
    const folder = join(lab.folder, `node-${host.name}`);
    mkdirSync(folder);
    const isolate = `${JOIN_CGROUP}; join_cgroup ${engineCgroup(host)}; exec unshare --cgroup --ipc "$@"`;
    const namespaces = await EngineNamespaces.create(lab, host, {
      folder,
      plugins: join(folder, 'plugins'),
      log: join(folder, 'log'),
      nameserver: '127.0.0.1',
      wrapper: ['sh', '-ec', isolate, 'sh'],
    });
    const node = new KubernetesNode(lab, folder, namespaces);
    await node.exec(['sh', '-ec', CONFINE, 'sh', folder]);
    return node;
  }

  /** Starts the container runtime, imports the images, and starts Kubernetes' programs. */
  async start({ programs, kubeconfig, podRange, clusterDns, images }: NodeSettings): Promise<void> {
    this.#spawn(['containerd', `--config=${this.#file('containerd.toml', CONTAINERD_SETTINGS)}`]);
    await eventually('containerd answers', () => this.#ctr('version').catch(() => undefined), STEP_MS);
    for (const image of images) await this.#ctr('images', 'import', image);
    const { name, address } = this.host;
    this.#spawn([
      join(programs, 'kubelet'),
      `--config=${this.#file('kubelet.json', JSON.stringify(kubeletSettings(clusterDns)))}`,
      `--kubeconfig=${kubeconfig}`,
      `--node-ip=${address}`,
    ]);
    this.#spawn([
      join(programs, 'kube-proxy'),
      `--kubeconfig=${kubeconfig}`,
      `--hostname-override=${name}`,
      `--cluster-cidr=${podRange}`,
      '--proxy-mode=iptables',
      '--oom-score-adj=0',
      // The size of the connection tracking table belongs to the whole machine.
      '--conntrack-max-per-core=0',
    ]);
  }

  /** Runs a command on the node. @returns its standard output */
  async exec(command: readonly string[]): Promise<string> {
    const enter = ['nsenter', `--target=${this.#namespaces.pid}`, '--all', '--'];
    return (await this.#lab.exec(this.host, [...enter, ...command], STEP_MS)).stdout;
  }

  /** Returns the path at which the test finds a file of the node. */
  path(path: string): string {
    return `/proc/${this.#namespaces.pid}/root${path}`;
  }

  /** Returns the combined log of the node's programs. */
  log(): string {
    return readFileSync(join(this.#folder, 'log'), 'utf8');
  }

  /** Kills all processes of the node, and removes its cgroups. */
  async stop(): Promise<void> {
    await this.#namespaces.destroy();
  }

  async #ctr(...args: string[]): Promise<string> {
    return await this.exec(['ctr', '--namespace=k8s.io', ...args]);
  }

  #spawn(command: readonly string[]): void {
    const enter = `${JOIN_CGROUP}; join_cgroup system; exec nsenter --target=1 --cgroup --ipc "$@"`;
    this.#namespaces.spawn(['sh', '-ec', enter, 'sh', ...command]);
  }

  #file(name: string, content: string): string {
    const path = join(this.#folder, name);
    writeFileSync(path, content);
    return path;
  }
}

function kubeletSettings(clusterDns: string): object {
  return {
    apiVersion: 'kubelet.config.k8s.io/v1beta1',
    kind: 'KubeletConfiguration',
    authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
    authorization: { mode: 'AlwaysAllow' },
    clusterDNS: [clusterDns],
    clusterDomain: 'cluster.local',
    cgroupDriver: 'cgroupfs',
    failSwapOn: false,
    protectKernelDefaults: true,
    oomScoreAdj: 0,
    volumePluginDir: '/var/lib/kubelet/volume-plugins',
    // The disk belongs to the whole machine, so its usage must not evict pods or remove images.
    evictionHard: { 'memory.available': '1Mi' },
    imageGCHighThresholdPercent: 100,
    localStorageCapacityIsolation: false,
    // The default delays a new Secret by up to 90 seconds.
    syncFrequency: '10s',
  };
}
