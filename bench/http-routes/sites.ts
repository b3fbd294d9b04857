// One site with two nginx tasks, behind weft's HTTP proxy and behind Traefik.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { HTTP_PROXY_NAME } from '../../src/protocol/options/http-routes.ts';
import { installTraefik, TRAEFIK_OFFLINE } from '../../test/support/docker/traefik-image.ts';
import type { Cluster } from '../../test/support/lab/cluster.ts';
import type { LabHost } from '../../test/support/lab/lab.ts';
import { type PlacedTask, runningTasks } from '../../test/support/lab/services.ts';
import { fastPathIsOpen } from '../../test/support/traffic/established-flows.ts';
import type { Ground } from '../ground.ts';
import { SERVER_PORT, startHttpServer } from '../http.ts';
import { placeTask, startPair } from '../weft.ts';

export const PROXY_PORT = 443;
const DOMAIN = 'bench.test';
const NETWORK = 'sites';
const TRAEFIK_PORT = 8443;
/** Flags that give Traefik's access log the fields of weft's. */
const TRAEFIK_LOG = [
  ...['--accesslog.format=json', '--accesslog.fields.defaultmode=drop'],
  ...'ClientHost RequestMethod RequestHost RequestPath DownstreamStatus DownstreamContentSize Duration'
    .split(' ')
    .map((name) => `--accesslog.fields.names.${name}=keep`),
  ...['Referer', 'User-Agent'].map((name) => `--accesslog.fields.headers.names.${name}=keep`),
];
const GLOBAL_PROCESS = ['--runtime', 'process', '--mode', 'global', '--detach'];

/** Options of a route. A proxy with them also writes an access log to its standard output. */
export interface SiteOptions {
  readonly subnets: readonly string[];
  readonly headers: Readonly<Record<string, string>>;
}

export interface Site {
  readonly cluster: Cluster;
  /** Host outside the cluster. It calls the manager's host. */
  readonly client: LabHost;
  /** Host that {@link SiteOptions.subnets} do not have. */
  readonly stranger: LabHost;
  /** Path of a wildcard certificate for {@link DOMAIN}, with its key. */
  readonly certificate: string;
  readonly backends: readonly PlacedTask[];
}

/** Tasks of each service, by the first label of its host name. */
export type Backends = Readonly<Record<string, readonly PlacedTask[]>>;

/** Global service in front of the site. */
export interface SiteProxy {
  /** Published port for HTTPS. */
  readonly port: number;
  /** Task on the manager's host, which gets all connections. */
  readonly task: PlacedTask;
}

/** Starts a cluster of two nodes with the service `site`, and gives it a certificate. */
export async function startSite(ground: Ground): Promise<Site> {
  const { lab } = ground;
  const [client, stranger] = [ground.addHost('client'), ground.addHost('stranger')];
  const cluster = await startPair(ground, 'weft', ({ address }) => address);
  await cluster.manager.weft('network', 'create', NETWORK);
  const backends = await startServers(cluster, 'site', ['--http', routeOf('site')]);
  await fastPathIsOpen(cluster);
  const certificate = makeCertificate(lab.folder);
  const label = ['--label', 'weft.certificate=true'];
  await cluster.manager.weft('secret', 'create', ...label, 'site', certificate);
  return { cluster, client, stranger, certificate, backends };
}

export function hostOf(name: string): string {
  return `${name}.${DOMAIN}`;
}

export function routeOf(name: string): string {
  return `${hostOf(name)}:${SERVER_PORT}`;
}

/** Creates a service with nginx on each node. */
export async function startServers(
  cluster: Cluster,
  service: string,
  flags: readonly string[],
): Promise<readonly PlacedTask[]> {
  await cluster.manager.weft(
    ...['service', 'create', '--name', service, ...GLOBAL_PROCESS, '--network', NETWORK],
    ...[...flags, 'sleep', 'infinity'],
  );
  const tasks = await runningTasks(cluster, service, cluster.agents.length);
  for (const { netns } of tasks) await startHttpServer(cluster.lab, netns);
  return tasks;
}

/** Creates routed services with one nginx each. */
export async function startSmallSites({ cluster }: Site, count: number): Promise<Backends> {
  const start = async (name: string, at: number) => {
    const agent = cluster.agents[at % cluster.agents.length]!;
    const flags = ['--network', NETWORK, '--http', routeOf(name)];
    const task = await placeTask(cluster, name, agent, flags);
    await startHttpServer(cluster.lab, task.netns, [SERVER_PORT], 1);
    return [name, [task]] as const;
  };
  const names = Array.from({ length: count }, (_, at) => `small${at}`);
  return Object.fromEntries(await Promise.all(names.map(start)));
}

function makeCertificate(folder: string): string {
  const [chain, key, both] = [`${folder}/site.crt`, `${folder}/site.key`, `${folder}/site.pem`];
  const request = [
    ...['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'],
    ...['-subj', `/CN=${DOMAIN}`, '-addext', `subjectAltName=DNS:*.${DOMAIN}`, '-days', '90'],
  ];
  execFileSync('openssl', [...request, '-keyout', key, '-out', chain], { stdio: 'pipe' });
  writeFileSync(both, readFileSync(chain, 'utf8') + readFileSync(key, 'utf8'));
  return both;
}

export async function startWeftProxy({ cluster }: Site, ...flags: string[]): Promise<SiteProxy> {
  await cluster.manager.weft('http', 'enable', '--runtime', 'process', '--no-acme', ...flags);
  return await proxyOf(cluster, HTTP_PROXY_NAME, PROXY_PORT);
}

/** Starts Traefik with the tasks' addresses as its servers, as its provider for Swarm sets them. */
export async function startTraefik(
  { cluster, certificate }: Site,
  backends: Backends,
  options?: SiteOptions,
): Promise<SiteProxy> {
  const middlewares = options && {
    clients: { ipAllowList: { sourceRange: options.subnets } },
    headers: { headers: { customResponseHeaders: options.headers } },
  };
  const byName = (make: (name: string, tasks: readonly PlacedTask[]) => object) =>
    Object.fromEntries(Object.entries(backends).map(([name, tasks]) => [name, make(name, tasks)]));
  const serverOf = ({ address }: PlacedTask) => ({ url: `http://${address}:${SERVER_PORT}` });
  const settings = {
    http: {
      routers: byName((service) => ({
        rule: `Host(\`${hostOf(service)}\`)`,
        service,
        tls: {},
        middlewares: middlewares && Object.keys(middlewares),
      })),
      middlewares,
      services: byName((_, tasks) => ({ loadBalancer: { servers: tasks.map(serverOf) } })),
    },
    tls: { certificates: [{ certFile: certificate, keyFile: certificate }] },
  };
  const file = `${cluster.lab.folder}/traefik.yml`;
  writeFileSync(file, JSON.stringify(settings));
  await cluster.manager.weft(
    ...['service', 'create', '--name', 'traefik', ...GLOBAL_PROCESS, '--network', NETWORK],
    ...['--publish', `${TRAEFIK_PORT}:${TRAEFIK_PORT}`, '--prefer', 'same-node'],
    ...[`${installTraefik()}/bin/traefik`, ...TRAEFIK_OFFLINE, ...(options ? TRAEFIK_LOG : [])],
    ...[`--entryPoints.https.address=:${TRAEFIK_PORT}`, `--providers.file.filename=${file}`],
  );
  return await proxyOf(cluster, 'traefik', TRAEFIK_PORT);
}

async function proxyOf(cluster: Cluster, service: string, port: number): Promise<SiteProxy> {
  const tasks = await runningTasks(cluster, service, cluster.agents.length);
  return { port, task: tasks.find(({ agent }) => agent === cluster.manager)! };
}
