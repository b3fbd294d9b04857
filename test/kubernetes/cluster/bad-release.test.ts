// Rolls out releases with faults that appear only at the takeover.
import { test } from 'tap';
import { CHART } from '../../../scripts/render-chart.ts';
import type { IsolatedHost } from '../../support/lab/isolated-host.ts';
import { Load } from '../../support/traffic/load.ts';
import { chartRelease, NETWORK_FLAGS, until } from '../chart-release.ts';
import { earlierChart, RELEASE } from '../earlier-chart.ts';
import { bracketed } from '../kubernetes-cluster.ts';

const { lab, cluster, system, release, rolledOut, install, weftPods, weft, inPod, startPod } =
  chartRelease();
const upgrade = (values: string) =>
  release('upgrade', 'weft', CHART, '--reset-then-reuse-values', `--set=${values}`);
const logOf = (pod: string) => system('logs', pod, '--container=agent');
const podsOn = ({ host }: IsolatedHost) => weftPods(`--field-selector=spec.nodeName=${host.name}`);
/** Returns the URL of the port that the pod of a node publishes, on that node. */
const urlOf = (node: IsolatedHost): string =>
  `http://${bracketed(node.host.address)}:${8080 + cluster.nodes.indexOf(node)}/load`;

async function allServe(): Promise<void> {
  for (const node of cluster.nodes) {
    const get = () =>
      lab.exec(cluster.control, ['timeout', '5', 'busybox', 'wget', '-qO-', urlOf(node)]);
    await until(`${node.host.name} serves`, async () => (await get()).stdout !== '');
  }
}

test(`each node publishes a port with the chart of ${RELEASE}`, { bail: true }, async () => {
  await install([], await earlierChart(lab, cluster));
  await weft(cluster.nodes[0] as IsolatedHost, 'network', 'create', ...NETWORK_FLAGS, 'backend');
  for (const [index, node] of cluster.nodes.entries()) {
    const { name } = node.host;
    const port = `${8080 + index}:80`;
    const annotations = { 'weft.network': 'backend', 'weft.service': name, 'weft.port': port };
    await startPod(name, node, { annotations });
    await inPod(
      name,
      'sh',
      '-c',
      `mkdir /www/load && echo '{"version":"1"}' >/www/load/index.html`,
    );
  }
  await allServe();
});

test('a release that crashes at the takeover stops at the first node, and a rollback repairs it', async (t) => {
  const old = await Promise.all(cluster.nodes.map(podsOn));
  const loads = await Promise.all(
    cluster.nodes.map((node) => Load.start(lab, cluster.control, [urlOf(node)], { rate: 5 })),
  );
  // The Secret's directory is read-only, which an agent finds only when it serves its socket.
  await upgrade('extraArgs={--socket=/etc/weft/join/weft.sock}');
  const restarts = '--output=jsonpath={.items[*].status.containerStatuses[*].restartCount}';
  // The third restart comes 30 s after the first. The controller would have gone on by then.
  await until('an agent has crashed again and again', async () =>
    /[3-9]/.test(await system('get', 'pods', restarts)),
  );
  const reports = await Promise.all(loads.map((load) => load.stop()));
  const now = await Promise.all(cluster.nodes.map(podsOn));
  const spared = now.findIndex((pods, index) => pods.includes(old[index]?.[0] ?? ''));
  t.not(spared, -1, 'one node keeps its old pod');
  t.strictSame(reports[spared]?.errors, [], `${reports[spared]?.requests} requests to that node`);
  const waiting = now[spared]?.find((pod) => !old.flat().includes(pod)) ?? '';
  t.match(await logOf(waiting), /is not ready in its container agent.*the rollout waits/);
  await t.rejects(system('rollout', 'status', 'daemonset/weft', '--timeout=1s'), /timed out/);

  await release('rollback', 'weft');
  await rolledOut();
  await allServe();
  await until('two pods are left', async () => (await weftPods()).length === 2);
  t.ok((await weftPods()).includes(old[spared]?.[0] ?? ''), 'the spared pod has never ended');
});

test('a taken metrics port and a changed gossip port harm nothing, and are reported', async (t) => {
  const old = await weftPods();
  const load = await Load.start(lab, cluster.control, cluster.nodes.map(urlOf), { rate: 10 });
  // The kubelet listens on 10250.
  const notes = await upgrade('extraArgs={--metrics-addr=0.0.0.0:10250},gossipPort=17947');
  t.strictSame(notes.match(/^WARNING: .*?\./gm), [
    'WARNING: The change of gossipPort from "17946" to "17947" has no effect on the running cluster.',
  ]);
  await rolledOut();
  await until(
    'the old pods are gone',
    async () => !(await weftPods()).some((pod) => old.includes(pod)),
  );
  for (const pod of await weftPods()) {
    await until('the agent warns', async () => (await logOf(pod)).includes('has no effect'));
    t.match(await logOf(pod), '"flag":"--gossip-port","given":17947,"inForce":17946');
    t.match(await logOf(pod), 'Cannot listen on 0.0.0.0:10250: another process uses it');
  }
  const { requests, errors } = await load.stop();
  t.strictSame(errors, [], `${requests} requests`);
});

test('Helm refuses ports that collide', async (t) => {
  await t.rejects(upgrade('gossipPort=14789'), /gossipPort 14789: .* that of dataPathPort/);
  await t.rejects(upgrade('gossipPort=2377'), /gossipPort 2377: .* that of the managers/);
});

test('Helm refuses a pool with host bits', async (t) => {
  const render = (pool: string) =>
    release(
      'template',
      'weft',
      CHART,
      `--set=manager=192.0.2.1,addressPools={10.9.0.0/16,${pool}}`,
    );
  for (const pool of [
    '10.1.0.5/16',
    '10.1.8.0/20',
    'fd00:1::1/48',
    'fd00:0:0:18::/60',
    'fd00::1:0:0:0:0/63',
  ]) {
    await t.rejects(render(pool), { message: new RegExp(`Cannot use ${pool} in addressPools`) });
  }
  for (const pool of [
    '10.1.16.0/20',
    'fd00:0:0:10::/60',
    'fd00::1:0:0:0:0/64',
    'FD00:A:0:0:0:0:0:0/32',
  ]) {
    t.match(await render(pool), `--init-addr-pool=${pool}`);
  }
});
