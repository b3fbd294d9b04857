// Runs the DaemonSet's pod with podman on two nodes, and updates the pod under the traffic of other
// containers. `npm test -- --suite packages` runs this file. `WEFT_TEST_IMAGE` names an existing
// archive.
import { execFileSync } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { eventually } from '../support/lab/cluster.ts';
import { Lab } from '../support/lab/lab.ts';
import { Lines } from '../support/lab/lines.ts';
import { PodmanHost } from '../support/lab/podman-host.ts';
import { ECHO_PORT, HTTP_PORT, UDP_PORT } from '../support/lab/services.ts';
import { fastPathStatusOf } from '../support/traffic/established-flows.ts';
import type { TrafficReport } from './numbered-traffic.ts';
import { DAEMON_SET, deletePod, type OperatorInput, playPod } from './podman-daemon-set.ts';

const TESTS = new URL('..', import.meta.url).pathname;
const NEXT_IMAGE = 'localhost/weft:next';
const DEADLINE_MS = 180_000;
/** Network of the cluster's own plugin, to which the pod appends weft-cni. */
const CLUSTER_NETWORK = {
  cniVersion: '1.0.0',
  name: 'pods',
  plugins: [
    {
      type: 'bridge',
      bridge: 'cni0',
      isDefaultGateway: true,
      ipam: { type: 'host-local', subnet: '10.244.0.0/24' },
    },
  ],
};
const CLUSTER_NETWORK_FILE = '/etc/cni/net.d/10-pods.conflist';

interface Setup {
  readonly nodes: readonly PodmanHost[];
  readonly image: string;
  readonly input: OperatorInput;
}

function buildImage(output: string): string {
  const arch = process.arch === 'x64' ? 'amd64' : 'arm64';
  const flags = ['--arch', arch, '--format', 'oci', '--fast', '--output', output];
  execFileSync(process.execPath, ['scripts/package/main.ts', ...flags], {
    env: { ...process.env, NODE_OPTIONS: '' },
  });
  return globSync(`${output}/*.oci.tar`)[0]!;
}

/** Loads the image, and derives the image of the update, in which the plugin differs. */
async function prepare(node: PodmanHost, archive: string): Promise<string> {
  node.system.write(CLUSTER_NETWORK_FILE, JSON.stringify(CLUSTER_NETWORK));
  const image = await node.load(archive);
  const change = 'RUN echo "// next" >>/usr/lib/weft/bin/weft-cni.mjs';
  node.system.write('/run/next/Containerfile', `FROM ${image}\n${change}\n`);
  await node.podman(
    'build',
    '--network=host',
    '--ulimit=nofile=1024',
    '--tag',
    NEXT_IMAGE,
    '/run/next',
  );
  return image;
}

/** Starts the pod `weft-1` on each node, and waits until the nodes form a cluster. */
async function formCluster([first, second]: readonly PodmanHost[]): Promise<OperatorInput> {
  const manager = first!.system.host.address;
  await playPod(first!, 'weft-1', { manager, token: '' });
  const ask = (...args: string[]) =>
    first!.weft('weft-1-agent', ...args).then(
      ({ stdout }) => stdout.trim(),
      () => undefined,
    );
  const token = await eventually('a cluster', () => ask('join-token', '-q', 'worker'), DEADLINE_MS);
  await playPod(second!, 'weft-1', { manager, token });
  const areReady = async () =>
    (await ask('node', 'ls', '--format', '{{.Status}}')) === 'Ready\nReady' || undefined;
  await eventually('both nodes are ready', areReady, DEADLINE_MS);
  return { manager, token };
}

/**
 * Returns the command that runs a script below `test` in a container. The container asks for a
 * weft network by a CNI argument, because podman passes no annotations to plugins.
 */
function containerCommand(
  image: string,
  network: string,
  flags: string[],
  script: string[],
): string[] {
  return [
    ...['env', `CNI_ARGS=weft.network=${network}`, 'podman', 'run', '--network=pods', ...flags],
    ...[`--volume=${TESTS}:/test:ro`, '--workdir=/test'],
    ...['--entrypoint=/usr/lib/weft/node', image, ...script],
  ];
}

const serverName = ({ system }: PodmanHost, network: string) => `${network}-${system.host.name}`;

/** Sends traffic from each node to the other node's server, by name, while `action` runs. */
async function underTraffic(
  t: Test,
  { nodes, image }: Setup,
  action: () => Promise<void>,
): Promise<readonly (readonly [string, TrafficReport])[]> {
  const clients = [];
  for (const network of Object.keys(NETWORKS)) {
    for (const [index, node] of nodes.entries()) {
      const server = serverName(nodes[1 - index]!, network);
      const script = ['packages/numbered-traffic.ts', server, `${UDP_PORT}`, `${ECHO_PORT}`];
      const child = node.system.spawn(containerCommand(image, network, ['--rm', '-i'], script));
      const client = {
        name: `${node.system.host.name} to ${server}`,
        child,
        lines: new Lines(child),
      };
      t.equal(await client.lines.next(), 'ready', `${client.name}: reached by name`);
      clients.push(client);
    }
  }
  await action();
  for (const { child } of clients) child.stdin?.end();
  return await Promise.all(
    clients.map(async ({ name, lines }) => [name, JSON.parse(await lines.next())] as const),
  );
}

function describe(report: TrafficReport): string {
  return Object.entries(report)
    .map(([kind, { sent, lost, slowestMs }]) => `${kind} ${lost}/${sent} lost, ${slowestMs} ms`)
    .join('; ');
}

function describeGap(oldLog: string, newLog: string): string {
  const timeOf = (log: string, message: string): number =>
    Date.parse(JSON.parse(log.split('\n').find((line) => line.includes(message))!).time);
  const gapMs = timeOf(newLog, 'agent ready') - timeOf(oldLog, 'stopping');
  return `the new agent is ready ${gapMs} ms after the old agent's signal`;
}

/** Options of the weft networks: one with the fast path, and one without. */
const NETWORKS = { fast: [], slow: ['--opt', 'fast-path=off'] };

async function startServers({ nodes, image }: Setup): Promise<void> {
  for (const [network, options] of Object.entries(NETWORKS)) {
    await nodes[0]!.weft('weft-1-agent', 'network', 'create', '--attachable', ...options, network);
    for (const node of nodes) {
      const flags = ['--detach', `--name=${serverName(node, network)}`];
      const script = [
        'support/traffic/test-server.mjs',
        `${HTTP_PORT}`,
        `${UDP_PORT}`,
        `${ECHO_PORT}`,
      ];
      await node.system.exec(containerCommand(image, network, flags, script));
      const log = () => node.log(serverName(node, network));
      await eventually(
        'a server',
        async () => /serving/.test(await log()) || undefined,
        DEADLINE_MS,
      );
    }
  }
}

const launcherOf = ({ system }: PodmanHost) =>
  readFileSync(system.path('/opt/cni/bin/weft-cni'), 'utf8');

/** Waits until the kernel of each node forwards flows of the network with the fast path. */
async function fastPathIsUsed(nodes: readonly PodmanHost[]): Promise<void> {
  for (const node of nodes) {
    const hasEntries = async () =>
      (await fastPathStatusOf(node)).dataPlane.fastPath.entries > 0 || undefined;
    await eventually('the fast path has entries', hasEntries, DEADLINE_MS);
  }
}

test("the DaemonSet's pod connects containers on two nodes", { timeout: 1_500_000 }, async (t) => {
  const lab = new Lab();
  const nodes = [await PodmanHost.start(lab, 'node1'), await PodmanHost.start(lab, 'node2')];
  t.teardown(() => Promise.all(nodes.map((node) => node.close())).finally(() => lab.close()));
  const archive = process.env.WEFT_TEST_IMAGE ?? buildImage(`${lab.folder}/packages`);
  const [image = ''] = await Promise.all(nodes.map((node) => prepare(node, archive)));
  const setup = { nodes, image, input: await formCluster(nodes) };
  for (const { system } of nodes) {
    const isChained = async () =>
      readFileSync(system.path(CLUSTER_NETWORK_FILE), 'utf8').includes('weft-cni') || undefined;
    await eventually('the pod has installed weft-cni', isChained, DEADLINE_MS);
  }
  await startServers(setup);

  await t.test('the agent has real-time priority, or the doctor says why not', async (t) => {
    const [native, unlimited] = [nodes[0]!, await PodmanHost.start(lab, 'node3', 'no-cpu')];
    t.teardown(() => unlimited.close());
    await unlimited.load(archive);
    await playPod(unlimited, 'weft-1', { manager: unlimited.system.host.address, token: '' });
    const isRealTime = async ({ system }: PodmanHost) =>
      /^ *RR weft-packets/m.test((await system.exec(['ps', '-eLo', 'cls=,comm='])).stdout);
    const isPromoted = async () => (await isRealTime(unlimited)) || undefined;
    await t.resolves(eventually('a packet thread has priority', isPromoted));
    // With cgroup v1, some kernels give a container no real-time budget.
    const { stdout } = await native.weft('weft-1-agent', 'doctor').catch((error) => error);
    t.equal(/real-time priority/.test(stdout), !(await isRealTime(native)), stdout);
  });

  await t.test('a rolling update loses no packet', { timeout: 600_000 }, async (t) => {
    t.match(DAEMON_SET.spec.updateStrategy, { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } });
    const reports = await underTraffic(t, setup, async () => {
      await fastPathIsUsed(nodes);
      for (const node of nodes) {
        const launcher = launcherOf(node);
        await playPod(node, 'weft-2', setup.input, NEXT_IMAGE);
        t.match(await node.log('weft-2-agent'), 'standing by', 'the new pod is ready as a standby');
        const oldLog = await deletePod(node, 'weft-1');
        const isUpdated = async () =>
          (launcherOf(node) !== launcher && /agent ready/.test(await node.log('weft-2-agent'))) ||
          undefined;
        await eventually('the new agent and the new plugin are in use', isUpdated, DEADLINE_MS);
        const log = await node.log('weft-2-agent');
        t.notMatch(log, /"level":"error"/);
        t.comment(describeGap(oldLog, log));
      }
    });
    for (const [name, report] of reports) {
      t.ok(
        Object.values(report).every(({ sent, lost }) => sent > 0 && lost === 0),
        `${name}: ${describe(report)}`,
      );
    }
  });

  await t.test(
    'connections survive if the old pod is deleted first',
    { timeout: 600_000 },
    async (t) => {
      const reports = await underTraffic(t, setup, async () => {
        await fastPathIsUsed(nodes);
        for (const node of nodes) {
          const oldLog = await deletePod(node, 'weft-2');
          await playPod(node, 'weft-3', setup.input);
          t.comment(describeGap(oldLog, await node.log('weft-3-agent')));
        }
      });
      // The other losses depend on the length of the gap.
      for (const [name, report] of reports) {
        t.equal(report['steady TCP']?.lost, 0, `${name}: ${describe(report)}`);
      }
    },
  );
});
