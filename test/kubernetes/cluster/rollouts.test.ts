// Sends 100 requests per second to the pods of a Deployment while weft, the pods and a node change.
import { type Test, test } from 'tap';
import type { IsolatedHost } from '../../support/lab/isolated-host.ts';
import { Load } from '../../support/traffic/load.ts';
import { chartRelease, NETWORK_FLAGS, until } from '../chart-release.ts';
import { earlierChart, RELEASE } from '../earlier-chart.ts';
import { bracketed } from '../kubernetes-cluster.ts';
import { POD_IMAGE, STEP_MS } from '../kubernetes-node.ts';

/** Server that listens at once, and fails every request for 10 s. */
const WARM_UP = `(sleep 10; mkdir /tmp/load; echo "{\\"version\\":\\"$VERSION\\"}" >/tmp/load/index.html
  mv /tmp/load /www) & exec serve`;

const { lab, cluster, install, upgrade, release, rolledOut, weft, weftPods } = chartRelease();
const timeout = `--timeout=${STEP_MS}ms`;
let load: Load;

async function deploy(version: string): Promise<void> {
  const labels = { app: 'web' };
  const annotations = { 'weft.network': 'backend', 'weft.service': 'web', 'weft.port': '8080:80' };
  const container = {
    ...{ name: 'web', image: POD_IMAGE, command: ['sh', '-c', WARM_UP] },
    env: [{ name: 'VERSION', value: version }],
    resources: { requests: { cpu: '200m' } },
    readinessProbe: {
      httpGet: { port: 80, path: '/load/index.html' },
      periodSeconds: 1,
      timeoutSeconds: 20,
    },
    // As behind a Service, a server must outlive the news of its deletion.
    lifecycle: { preStop: { sleep: { seconds: 5 } } },
  };
  const spread = { maxSkew: 1, topologyKey: 'kubernetes.io/hostname' };
  const topologySpreadConstraints = [
    {
      ...{ ...spread, whenUnsatisfiable: 'DoNotSchedule', nodeTaintsPolicy: 'Honor' },
      ...{ labelSelector: { matchLabels: labels }, matchLabelKeys: ['pod-template-hash'] },
    },
  ];
  const spec = { containers: [container], topologySpreadConstraints };
  const template = { metadata: { labels, annotations }, spec };
  await cluster.apply({
    ...{ apiVersion: 'apps/v1', kind: 'Deployment', metadata: { name: 'web' } },
    spec: { replicas: 2, selector: { matchLabels: labels }, template },
  });
  await settled();
}

/** Waits until the new pods are ready, and the old ones are gone. */
async function settled(): Promise<void> {
  await cluster.kubectl('rollout', 'status', 'deployment/web', timeout);
  const readiness = '--output=jsonpath={.items[*].status.containerStatuses[*].ready}';
  const pods = () => cluster.kubectl('get', 'pods', readiness);
  await until('two ready pods are left', async () => (await pods()) === 'true true');
}

async function expectNoFailure(t: Test, version: string): Promise<void> {
  const { requests, errors, last, p99Ms } = await load.pause();
  t.strictSame(errors, [], `none of ${requests} requests fails; p99 ${Math.round(p99Ms)} ms`);
  t.equal(last, version);
  await load.resume();
}

test(`the chart of ${RELEASE} serves a Deployment`, { bail: true }, async () => {
  await install([], await earlierChart(lab, cluster));
  await weft(cluster.nodes[0] as IsolatedHost, 'network', 'create', ...NETWORK_FLAGS, 'backend');
  await deploy('1');
  const urls = cluster.nodes.map(({ host }) => `http://${bracketed(host.address)}:8080/load`);
  for (const url of urls) {
    const get = () => lab.exec(cluster.control, ['busybox', 'wget', '-qO-', `${url}/`]);
    await until(`${url} answers`, async () => (await get()).stdout !== '');
  }
  load = await Load.start(lab, cluster.control, urls, { rate: 100 });
});

test('helm upgrade loses no request', async (t) => {
  await upgrade();
  await until('two pods are left', async () => (await weftPods()).length === 2);
  for (const node of cluster.nodes) {
    const scrape = () => node.exec(['curl', '-fs', '--noproxy', '*', '127.0.0.1:9477/metrics']);
    const isWatching = async () =>
      /^weft_orchestrator_connected.* 1$/m.test((await scrape()).stdout);
    await until('the new agent watches the pods', isWatching);
  }
  await expectNoFailure(t, '1');
});

for (const version of ['2', '3', '4']) {
  test(`the rollout of version ${version} loses no request`, async (t) => {
    await deploy(version);
    await expectNoFailure(t, version);
  });
}

test('kubectl drain loses no request', async (t) => {
  await cluster.kubectl('drain', 'two', '--ignore-daemonsets', timeout);
  await settled();
  await expectNoFailure(t, '4');
});

test(`helm rollback to ${RELEASE} loses no request`, async (t) => {
  await release('rollback', 'weft');
  await rolledOut();
  await until('two pods are left', async () => (await weftPods()).length === 2);
  await expectNoFailure(t, '4');
  await load.stop();
});
