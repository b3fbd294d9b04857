// Runs two real clients of the Docker API against a cluster of two hosts: Prometheus and dockerode.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import Docker from 'dockerode';
import { type Test, test } from 'tap';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import {
  type EngineCluster,
  startEngineCluster,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { runningTasks, tally } from '../../support/lab/services.ts';

const TIMEOUT_MS = 280_000;
const METRICS_PORT = 9477;
const PROMETHEUS = '127.0.0.1:9090';
const REPLICAS = 2;

/**
 * Published services. Prometheus scrapes the published port on each VIP and task address, so a
 * service's tasks listen on its published port.
 */
const SERVICES = [
  { name: 'own', port: 9101, networks: ['ipv4'] },
  { name: 'none', port: 9102, networks: [] },
  { name: 'dual', port: 9103, networks: ['dual'] },
] as const;

/** Expected number of targets by role, service and network. */
const TARGETS = {
  nodes: 2,
  'services own ipv4': 1,
  'services own ingress': 1,
  'services none ingress': 1,
  'services dual dual': 2,
  'services dual ingress': 1,
  'tasks own ipv4': REPLICAS,
  'tasks none ingress': REPLICAS,
  'tasks dual dual': 2 * REPLICAS,
};

/** Entry of Prometheus' `GET /api/v1/targets`. The metric `up` is 1 if `health` is `up`. */
interface Target {
  readonly discoveredLabels: Readonly<Record<string, string>>;
  readonly scrapePool: string;
  readonly scrapeUrl: string;
  readonly health: 'up' | 'down' | 'unknown';
  readonly lastError: string;
}

const skip = !canMakeLab() && 'needs root';
test('clients of the Docker API work', { skip, timeout: TIMEOUT_MS }, async (t) => {
  const lab = new Lab();
  const agentFlags = { 'metrics-addr': `0.0.0.0:${METRICS_PORT}` };
  const cluster = await startEngineCluster(lab, 2, { agentFlags });
  t.teardown(async () => {
    await stopEngines(cluster.hosts);
    await lab.close();
  });
  const docker = new Docker({ socketPath: cluster.manager.socket });
  await docker.createNetwork({ Name: 'ipv4', Driver: 'overlay' });
  await docker.createNetwork({ Name: 'dual', Driver: 'overlay', EnableIPv6: true });
  for (const service of SERVICES) await docker.createService(specOf(service));
  for (const { name } of SERVICES) await runningTasks(cluster, name, REPLICAS, 120_000);

  await t.test('Prometheus discovers only targets that answer', (t) => discover(t, cluster));

  await t.test('dockerode updates a service', async (t) => {
    const service = docker.getService('own');
    const { Version, Spec } = await service.inspect();
    const changed = { ...Spec, Labels: { tier: 'web' }, Mode: { Replicated: { Replicas: 1 } } };
    await service.update({ version: Version.Index, ...changed });
    t.strictSame((await service.inspect()).Spec, changed);
    await t.resolves(runningTasks(cluster, 'own', 1), 'one task remains');
    await t.rejects(service.update({ version: Version.Index, ...Spec }), /update out of sequence/);
  });

  await t.test('the docker CLI keeps rules and restricted ports', (t) => keepAccess(t, cluster));

  await t.test('dockerode updates a node', async (t) => {
    const [worker] = await docker.listNodes({ filters: '{"role":["worker"]}' });
    const node = docker.getNode(worker.ID);
    const spec = { Name: 'edge', Labels: { zone: 'b' }, Role: 'worker', Availability: 'pause' };
    await node.update({ version: worker.Version.Index, ...spec });
    t.strictSame((await node.inspect()).Spec, spec);
  });
});

function specOf({ name, port, networks }: (typeof SERVICES)[number]): Docker.ServiceSpec {
  const script = `echo 'answer 1' >/tmp/metrics.txt; exec httpd -f -p ${port} -h /tmp`;
  return {
    Name: name,
    TaskTemplate: {
      ContainerSpec: { Image: BUSYBOX_IMAGE, Command: ['sh', '-c', script], StopGracePeriod: 0 },
      Networks: networks.map((Target) => ({ Target })),
    },
    Mode: { Replicated: { Replicas: REPLICAS } },
    EndpointSpec: { Ports: [{ TargetPort: port, PublishedPort: port }] },
  };
}

async function discover(t: Test, cluster: EngineCluster): Promise<void> {
  startPrometheus(cluster);
  let targets: readonly Target[] = [];
  const settled = async () => {
    targets = await targetsOf(cluster);
    const roles = new Set(targets.map(({ scrapePool }) => scrapePool));
    return (roles.size === 3 && targets.every(({ health }) => health === 'up')) || undefined;
  };
  await t.resolves(eventually('all targets are up', settled, 60_000));
  const down = targets.filter(({ health }) => health !== 'up');
  t.strictSame(
    down.map(({ scrapeUrl, lastError }) => `${scrapeUrl}: ${lastError}`),
    [],
  );
  const groups = targets.map(({ scrapePool, discoveredLabels: labels }) =>
    [scrapePool, labels.__meta_dockerswarm_service_name, labels.__meta_dockerswarm_network_name]
      .join(' ')
      .trim(),
  );
  t.strictSame(tally(groups), TARGETS);
}

/** Starts Prometheus on the manager's host, with one job for each role and without relabeling. */
function startPrometheus({ lab, manager }: EngineCluster): void {
  const host = `unix://${manager.socket}`;
  const config = {
    global: { scrape_interval: '1s' },
    scrape_configs: ['services', 'tasks', 'nodes'].map((role) => ({
      job_name: role,
      metrics_path: role === 'nodes' ? '/metrics' : '/metrics.txt',
      dockerswarm_sd_configs: [{ host, role, port: METRICS_PORT }],
    })),
  };
  const file = join(lab.folder, 'prometheus.yml');
  writeFileSync(file, JSON.stringify(config));
  const flags = [
    `--config.file=${file}`,
    `--storage.tsdb.path=${join(lab.folder, 'prometheus')}`,
    `--web.listen-address=${PROMETHEUS}`,
  ];
  lab.spawn(manager.host, ['prometheus', ...flags], { stdio: 'ignore' });
}

/** Returns the discovered targets, or none while Prometheus starts. */
async function targetsOf({ lab, manager }: EngineCluster): Promise<readonly Target[]> {
  const curl = ['curl', '--fail', '--noproxy', '*', `http://${PROMETHEUS}/api/v1/targets`];
  const output = await lab.exec(manager.host, curl).catch(() => undefined);
  return output === undefined ? [] : JSON.parse(output.stdout).data.activeTargets;
}

async function keepAccess(t: Test, { lab, manager }: EngineCluster): Promise<void> {
  const docker = (...args: string[]) =>
    lab.exec(manager.host, ['docker', '-H', `unix://${manager.socket}`, ...args]);
  const file = `${lab.folder}/access.yml`;
  const deploy = (labels: string) => {
    const db = `{image: ${BUSYBOX_IMAGE}, ports: ["5432:5432"], deploy: {replicas: 0, labels: {${labels}}}}`;
    writeFileSync(file, `version: "3.8"\nservices: {db: ${db}}`);
    return docker('stack', 'deploy', '--resolve-image', 'never', '-c', file, 'shop');
  };
  await deploy('weft.allow-from: "web,hosts", weft.publish: "5432,on=127.0.0.1"');
  await docker(
    'service',
    'update',
    '-d',
    '--env-add',
    'A=1',
    '--publish-add',
    '5433:5433',
    'shop_db',
  );
  await t.rejects(deploy('tier: data'), /would open the restricted port 5432\/tcp/);
  const { stdout } = await manager.weft('service', 'inspect', '--pretty', 'shop_db');
  t.match(stdout, /PublishedPort = 5432\n(?: {2}.*\n)* {2}On = 127.0.0.1/);
  t.match(stdout, /Allow from:\tweb,hosts/);
}
