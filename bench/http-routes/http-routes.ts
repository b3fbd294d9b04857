// Requests over TLS through weft's HTTP proxy: beside Traefik, with options, and with many routes.
import { existsSync } from 'node:fs';
import { HTTP_OPTION, HTTP_PROXY_NAME } from '../../src/protocol/options/http-routes.ts';
import { formatRouteOptions } from '../../src/protocol/options/route-options.ts';
import { eventually } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { tasksOf } from '../../test/support/lab/services.ts';
import { Ground } from '../ground.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { countLogged } from './access-log.ts';
import { askOnce, loadSite, type SiteLoad, untilAnswered } from './site-load.ts';
import {
  hostOf,
  PROXY_PORT,
  routeOf,
  type Site,
  type SiteOptions,
  type SiteProxy,
  startServers,
  startSite,
  startSmallSites,
  startTraefik,
  startWeftProxy,
} from './sites.ts';

const PEER = 'traefik';
const MANY_ROUTES = 1_000;
/** Number of services that share the load of `requests-spread`. */
const SMALL_SITES = 50;
/** Ranges of a proxy's new connections per request. weft ends a reused one after about 100. */
const CONNECTIONS = { kept: [0, 0.2], reused: [0.005, 0.2], single: [1, 2] } as const;
/** Subnets of the allow list, besides the client's address. */
const SUBNETS = ['192.0.2.0/24', '198.51.100.0/24', '203.0.113.0/24', '2001:db8::/32'];
const HEADERS = {
  'strict-transport-security': 'max-age=31536000',
  'x-content-type-options': 'nosniff',
  'x-frame-options': 'DENY',
};

interface LoggedLoad extends SiteLoad {
  /** Share of the responses with a line in the log. wrk does not count its last, so 100 is the cap. */
  readonly loggedPercent: number;
}

/** Figures of a new proxy task with a given number of routes. */
interface RoutedLoad extends SiteLoad {
  /** Time from `weft http enable` until the site answers. */
  readonly startMs: number;
  /** Time from `weft service update --http` until the new host name answers. */
  readonly newRouteMs: number;
}

type Figures<Load> = Readonly<Record<string, readonly [unit: string, field: keyof Load]>>;
type Report = (side: string, load: SiteLoad) => void;

const KEPT: Figures<SiteLoad> = {
  requests: ['requests/s', 'requestsPerSecond'],
  p99: ['ms', 'p99Ms'],
  'request-cpu': ['µs', 'cpuUs'],
  memory: ['MB', 'megabytes'],
};
const SINGLE: Figures<SiteLoad> = { 'requests-single': ['requests/s', 'requestsPerSecond'] };
const SPREAD: Figures<SiteLoad> = { 'requests-spread': ['requests/s', 'requestsPerSecond'] };
const WITH_OPTIONS: Figures<LoggedLoad> = {
  'requests-options': ['requests/s', 'requestsPerSecond'],
  'memory-options': ['MB', 'megabytes'],
  'logged-options': ['%', 'loggedPercent'],
};
const ROUTED: Figures<RoutedLoad> = {
  [`requests-${MANY_ROUTES}`]: ['requests/s', 'requestsPerSecond'],
  [`request-cpu-${MANY_ROUTES}`]: ['µs', 'cpuUs'],
  [`memory-${MANY_ROUTES}`]: ['MB', 'megabytes'],
  [`new-route-${MANY_ROUTES}`]: ['ms', 'newRouteMs'],
  [`proxy-start-${MANY_ROUTES}`]: ['ms', 'startMs'],
};

export function httpRows(): readonly string[] {
  return Object.keys({ ...KEPT, ...SINGLE, ...SPREAD, ...ROUTED, ...WITH_OPTIONS });
}

export function httpPeers(): readonly string[] {
  return [PEER];
}

export async function* benchHttp(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const isWanted = (name: string) => options.only?.includes(name) ?? true;
  const report: Report = (side, { requestsPerSecond, p99Ms, connections }) => {
    const rate = `${requestsPerSecond.toFixed()} requests/s`;
    complain(
      `${side}: ${rate}, p99 ${p99Ms} ms, ${connections.toFixed(2)} connections each`,
      false,
    );
  };
  const lab = new Lab();
  try {
    const site = await startSite(new Ground(lab, options.packetThreads));
    // A service with a policy never gets reused connections.
    await startServers(site.cluster, 'single', ['--balance', 'least-connections']);
    for (const [figures, measure] of [
      [{ ...KEPT, ...SINGLE }, besideTraefik],
      [SPREAD, withSpreadLoad],
      [ROUTED, withManyRoutes],
      [WITH_OPTIONS, withOptions],
    ] as const) {
      if (!Object.keys(figures).some(isWanted)) continue;
      yield* (await measure(site, options, report)).filter(({ name }) => isWanted(name));
    }
  } catch (error) {
    complain(`http: ${error instanceof Error ? error.message : error}`, true);
  } finally {
    await lab.close();
  }
}

async function besideTraefik(
  site: Site,
  { runs, seconds }: BenchOptions,
  report: Report,
): Promise<Row[]> {
  await setRoutes(site, 'single', [routeOf('single')]);
  const [weft, traefik] = [
    await startWeftProxy(site),
    await startTraefik(site, { site: site.backends }),
  ];
  const sides = [
    { name: 'weft', use: 'reused', proxy: weft, host: hostOf('site'), loads: [] as SiteLoad[] },
    { name: PEER, use: 'kept', proxy: traefik, host: hostOf('site'), loads: [] as SiteLoad[] },
    { name: 'single', use: 'single', proxy: weft, host: hostOf('single'), loads: [] as SiteLoad[] },
  ] as const;
  const [ours, theirs, single] = sides;
  for (const { proxy, host } of sides) await untilAnswered(site, proxy.port, host);
  for (let round = 0; round < runs; round++) {
    for (const side of sides) {
      const load = await loadSite(site, side.proxy, [side.host], seconds);
      checkReuse(side.name, load, side.use);
      report(side.name, load);
      side.loads.push(load);
    }
  }
  await site.cluster.manager.weft('service', 'rm', PEER);
  return [
    ...rowsOf(KEPT, ours.loads, PEER, theirs.loads),
    ...rowsOf(SINGLE, single.loads, PEER, theirs.loads),
  ];
}

/** Measures quiet routes, which share the load equally. */
async function withSpreadLoad(
  site: Site,
  { runs, seconds }: BenchOptions,
  report: Report,
): Promise<Row[]> {
  const backends = await startSmallSites(site, SMALL_SITES);
  const hosts = Object.keys(backends).map(hostOf);
  const sides = [
    { name: 'spread', proxy: await startWeftProxy(site), loads: [] as SiteLoad[] },
    { name: PEER, proxy: await startTraefik(site, backends), loads: [] as SiteLoad[] },
  ] as const;
  for (const { proxy } of sides)
    for (const host of hosts) await untilAnswered(site, proxy.port, host);
  for (let round = 0; round < runs; round++) {
    for (const { name, proxy, loads } of sides) {
      const load = await loadSite(site, proxy, hosts, seconds);
      report(name, load);
      loads.push(load);
    }
  }
  await site.cluster.manager.weft('service', 'rm', PEER, ...Object.keys(backends));
  const [ours, theirs] = sides;
  return rowsOf(SPREAD, ours.loads, PEER, theirs.loads);
}

/** Measures new proxies with an allow list, response headers and the access log. */
async function withOptions(
  site: Site,
  { runs, seconds }: BenchOptions,
  report: Report,
): Promise<Row[]> {
  const options = { subnets: [...SUBNETS, `${site.client.address}/32`], headers: HEADERS };
  const host = hostOf('site');
  await stopWeftProxy(site);
  const items = formatRouteOptions({ from: options.subnets, headers: options.headers });
  await setRoutes(site, 'site', [routeOf('site'), ...items]);
  const [weft, traefik] = [
    await startWeftProxy(site, '--access-log'),
    await startTraefik(site, { site: site.backends }, options),
  ];
  const sides = [
    { name: 'options', use: 'reused', proxy: weft, loads: [] as LoggedLoad[] },
    { name: PEER, use: 'kept', proxy: traefik, loads: [] as LoggedLoad[] },
  ] as const;
  for (const { proxy } of sides) {
    await untilAnswered(site, proxy.port, host);
    await checkOptions(site, proxy, host, options);
  }
  for (let round = 0; round < runs; round++) {
    for (const { name, use, proxy, loads } of sides) {
      const [load, lines] = await countLogged(site, proxy, host, () =>
        loadSite(site, proxy, [host], seconds),
      );
      if (lines <= 0) throw new Error(`expected the load in the access log of ${name}`);
      checkReuse(name, load, use);
      report(name, load);
      loads.push({ ...load, loggedPercent: Math.min(100, (100 * lines) / load.responses) });
    }
  }
  const [ours, theirs] = sides;
  return rowsOf(WITH_OPTIONS, ours.loads, PEER, theirs.loads);
}

/** Fails unless a proxy refuses the stranger, and sends the headers to the client. */
async function checkOptions(
  site: Site,
  { port }: SiteProxy,
  host: string,
  { headers }: SiteOptions,
) {
  const url = `https://${host}:${port}/`;
  const { status } = await askOnce(site, site.stranger, url);
  if (status !== 403) throw new Error(`expected 403 for a stranger at ${url}, but got ${status}`);
  const { responseHeaders } = await askOnce(site, site.client, url);
  for (const [name, value] of Object.entries(headers)) {
    if (responseHeaders[name] !== value) throw new Error(`expected ${name}: ${value} from ${url}`);
  }
}

async function withManyRoutes(
  site: Site,
  { runs, seconds }: BenchOptions,
  report: Report,
): Promise<Row[]> {
  const sides = [
    { name: `${MANY_ROUTES}-routes`, routes: MANY_ROUTES, loads: [] as RoutedLoad[] },
    { name: 'one-route', routes: 1, loads: [] as RoutedLoad[] },
  ] as const;
  for (let round = 0; round < runs; round++) {
    for (const { name, routes, loads } of sides) {
      const load = await loadNewProxy(site, routes, seconds);
      checkReuse(name, load, 'reused');
      report(name, load);
      loads.push(load);
    }
  }
  const [many, one] = sides;
  return rowsOf(ROUTED, many.loads, one.name, one.loads);
}

/** Measures a new proxy, which has no memory of the other side's routes. */
async function loadNewProxy(site: Site, routes: number, seconds: number): Promise<RoutedLoad> {
  await stopWeftProxy(site);
  // The load goes to the last route, which a scan of the routes would find last.
  const others = Array.from({ length: routes - 1 }, (_, index) => `other${index}`);
  await setRoutes(site, 'site', [...others, 'site'].map(routeOf));
  await setRoutes(site, 'single', []);
  const [startMs, proxy] = await timeToAnswer(site, 'site', () => startWeftProxy(site));
  const load = await loadSite(site, proxy, [hostOf('site')], seconds);
  const [newRouteMs] = await timeToAnswer(site, 'new', () =>
    setRoutes(site, 'single', [routeOf('new')]),
  );
  return { ...load, startMs, newRouteMs };
}

/** Returns the time from the start of `change` until a host answers, and the result of `change`. */
async function timeToAnswer<Result>(
  site: Site,
  name: string,
  change: () => Promise<Result>,
): Promise<readonly [ms: number, result: Result]> {
  const beganMs = performance.now();
  const answered = untilAnswered(site, PROXY_PORT, hostOf(name));
  const [answeredMs, result] = await Promise.all([answered, change()]);
  return [answeredMs - beganMs, result];
}

async function setRoutes({ cluster }: Site, service: string, routes: readonly string[]) {
  const label = `${HTTP_OPTION.label}=${routes.join(',')}`;
  await cluster.manager.weft('service', 'update', '--detach', '--label-add', label, service);
}

async function stopWeftProxy({ cluster }: Site): Promise<void> {
  const services = await cluster.manager.list('service', 'ls');
  if (!services.some(({ Name }) => Name === HTTP_PROXY_NAME)) return;
  const tasks = await tasksOf(cluster, HTTP_PROXY_NAME);
  await cluster.manager.weft('http', 'disable');
  const isGone = () => tasks.every(({ pid }) => !existsSync(`/proc/${pid}`));
  await eventually('the proxies have exited', async () => isGone() || undefined);
}

/** Fails unless a proxy has used its connections to the tasks as its row says. */
function checkReuse(side: string, { connections }: SiteLoad, use: keyof typeof CONNECTIONS): void {
  const [min, max] = CONNECTIONS[use];
  if (connections >= min && connections <= max) return;
  throw new Error(`expected ${use} connections, but ${side} opened ${connections} per request`);
}

function rowsOf<Load extends Record<keyof Load, number>>(
  figures: Figures<Load>,
  ours: readonly Load[],
  peer: string,
  theirs: readonly Load[],
): Row[] {
  return Object.entries(figures).map(([name, [unit, field]]) => {
    const values = (loads: readonly Load[]) => loads.map((load) => load[field]);
    return row(name, unit, values(ours), peer, values(theirs));
  });
}
