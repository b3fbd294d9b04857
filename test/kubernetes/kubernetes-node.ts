import { eventually } from '../support/lab/cluster.ts';
import { IsolatedHost } from '../support/lab/isolated-host.ts';
import type { Lab, LabHost } from '../support/lab/lab.ts';

/** Image with busybox. Its default command sleeps, so it also serves as the sandbox image. */
export const POD_IMAGE = 'localhost/busybox:test';
/** Deadline of every step of the cluster, which starts slowly on a busy machine. */
export const STEP_MS = 300_000;

/**
 * Shell script that keeps the kubelet from the machine's sysctls and logs. The kubelet finds the
 * values that it insists on in plain files.
 */
const CONFINE = `
  mount -o remount,bind,ro /sys
  for part in vm kernel fs; do mount --bind -o ro /proc/sys/$part /proc/sys/$part; done
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \\
      kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "\${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/\${setting%=*}"
  done
  mkdir -p /var/lib/log /opt/cni
  mount --bind /var/lib/log /var/log
  rm -rf /etc/cni /etc/weft /etc/resolv.conf /opt/cni/bin
  cp -r /usr/lib/cni /opt/cni/bin
  echo nameserver 127.0.0.1 >/etc/resolv.conf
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

/** Creates a host on which the kubelet can run without changing this machine. */
export async function createNode(lab: Lab, host: LabHost): Promise<IsolatedHost> {
  const node = await IsolatedHost.start(lab, host);
  try {
    await node.exec(['sh', '-ec', CONFINE]);
    return node;
  } catch (error) {
    await node.close();
    throw error;
  }
}

/** Starts containerd, imports the images, and starts the kubelet and kube-proxy. */
export async function startNode(node: IsolatedHost, settings: NodeSettings): Promise<void> {
  const { programs, kubeconfig, podRange, clusterDns, images } = settings;
  const spawn = (name: string, ...args: string[]) =>
    node.spawn(logged(programs, `/var/log/${name}.log`, [name, ...args]));
  const ctr = (...args: string[]) => node.exec(['ctr', '--namespace=k8s.io', ...args], STEP_MS);
  node.write('/etc/containerd/config.toml', CONTAINERD_SETTINGS);
  spawn('containerd');
  await eventually('containerd answers', () => ctr('version').catch(() => undefined), STEP_MS);
  for (const image of images) await ctr('images', 'import', image);
  node.write('/etc/kubelet.json', JSON.stringify(kubeletSettings(clusterDns)));
  const access = `--kubeconfig=${kubeconfig}`;
  spawn('kubelet', access, '--config=/etc/kubelet.json', `--node-ip=${node.host.address}`);
  spawn(
    'kube-proxy',
    access,
    `--cluster-cidr=${podRange}`,
    '--oom-score-adj=0',
    // The size of the connection tracking table belongs to the whole machine.
    '--conntrack-max-per-core=0',
  );
}

/** Returns the command line that runs a server with a clean environment and a log file. */
export function logged(programs: string, log: string, command: readonly string[]): string[] {
  const env = ['env', '-i', `PATH=${programs}:/usr/sbin:/usr/bin:/sbin:/bin`];
  return [...env, 'sh', '-c', 'exec "$@" >"$0" 2>&1', log, ...command];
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
