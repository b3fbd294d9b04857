// The part of a program's surface that only a running cluster shows: JSON fields and metrics.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Cluster, startCluster } from '../support/lab/cluster.ts';
import type { Lab } from '../support/lab/lab.ts';
import { runningTasks } from '../support/lab/services.ts';

const PATHS = [
  ...['info', 'version', 'swarm', 'nodes', 'networks', 'networks/app?verbose=true', 'tasks'],
  ...['services?status=true', 'services/web?insertDefaults=true', 'secrets', 'configs'],
  ...['weft/status', 'weft/endpoints'],
];
const LISTS = ['node ls', 'network ls', 'service ls', 'service ps web', 'secret ls', 'config ls'];
/** Pattern of a key that is an ID, an address or a host's name instead of a field. */
const VARYING_KEY = /^[a-z\d]{25}$|^[\da-f.:]+\/\d+$|^host\d$/;
/** Pattern of the lines of metrics whose series depend on chance in a healthy cluster. */
const CHANCE_METRIC = /^metric weft_(?:drops|gossip_faults|handshake_drops)_total /;
const METRICS_URL = 'http://127.0.0.1:9477/metrics';

/** Starts two nodes with objects of each kind. Uses only what every release has. */
export async function startSample(lab: Lab, program?: string): Promise<Cluster> {
  const cluster = await startCluster(lab, 2, [], program);
  const { manager } = cluster;
  const file = join(lab.folder, 'content');
  writeFileSync(file, 'text');
  await manager.weft('secret', 'create', 'password', file);
  await manager.weft('config', 'create', 'settings', file);
  await manager.weft('network', 'create', '--ipv6', 'app');
  const create = ['service', 'create', '--detach', '--runtime', 'process'];
  await manager.weft(
    ...[...create, '--name', 'web', '--mode', 'global', '--network', 'app', '-p', '8080:80'],
    ...['--secret', 'password', '--config', 'settings', '--env', 'A=b', '--update-delay', '0s'],
    ...['--health-cmd', 'true', '--health-interval', '200ms', 'sleep', 'infinity'],
  );
  await manager.weft(...create, '--name', 'once', '--mode', 'replicated-job', 'true');
  await runningTasks(cluster, 'web', 2);
  return cluster;
}

/** Requests the manager's metrics with curl, and returns the body. */
export async function scrape({ lab, manager }: Cluster, ...headers: string[]): Promise<string> {
  const flags = ['-s', '--noproxy', '*', ...headers.flatMap((header) => ['-H', header])];
  return (await lab.exec(manager.host, ['curl', ...flags, METRICS_URL])).stdout;
}

/** Lists the JSON fields and the metrics that the cluster of {@link startSample} shows now. */
export async function runningSurface(cluster: Cluster): Promise<string[]> {
  const { manager } = cluster;
  const lines: string[] = [];
  const add = (source: string, value: unknown) =>
    lines.push(...fieldsOf(value, `field ${source} `));
  for (const path of PATHS) add(`GET /${path}`, await manager.api.json('GET', `/${path}`));
  for (const list of LISTS) add(`weft ${list}`, await manager.list(...list.split(' ')));
  add('log', JSON.parse(/^.*"agent ready".*$/m.exec(manager.log)?.[0] ?? ''));
  const text = await scrape(cluster);
  for (const [, name, type] of text.matchAll(/^# TYPE (weft_\w+) (\w+)$/gm)) {
    lines.push(`metric ${name} ${type}`);
  }
  for (const [, name, labels = ''] of text.matchAll(/^(weft_\w+)\{(.*)\} /gm)) {
    for (const [, label] of labels.matchAll(/(\w+)="/g))
      lines.push(`metric ${name} label ${label}`);
  }
  return lines.filter((line) => !CHANCE_METRIC.test(line));
}

function fieldsOf(value: unknown, path: string): string[] {
  if (value === null) return [];
  if (typeof value !== 'object') return [`${path} ${typeof value}`];
  if (Array.isArray(value)) {
    return [`${path} array`, ...value.flatMap((item) => fieldsOf(item, `${path}[]`))];
  }
  if (path.endsWith('.dataPlane.drops')) return [`${path} object`]; // Lists only the drops that occurred.
  const inner = Object.entries(value).flatMap(([key, item]) =>
    fieldsOf(item, `${path}.${VARYING_KEY.test(key) ? '*' : key}`),
  );
  return [`${path} object`, ...inner];
}
