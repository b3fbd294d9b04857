import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { SiteClient, type SiteReply } from '../../test/support/http/site-client.ts';
import type { LabHost } from '../../test/support/lab/lab.ts';
import { cpuMs, megabytes } from '../cluster/process-usage.ts';
import { MANY_CLIENTS } from '../http.ts';
import type { Site, SiteProxy } from './sites.ts';

const SCRIPT = new URL('./site-load.lua', import.meta.url).pathname;
/** Duration of the load before each run. A proxy that has rested must open its connections again. */
const WARM_UP_SECONDS = 1;
/** Interval between the requests of {@link untilAnswered}, and so the precision of its time. */
const PROBE_INTERVAL_MS = 10;
const PROBE_TIMEOUT_MS = 60_000;

/** Output of {@link SCRIPT}. */
type WrkReport = Readonly<Record<'requests' | 'failed' | 'durationUs' | 'p99Us', number>>;

export interface SiteLoad {
  /** Number of responses, with those of the warm-up. */
  readonly responses: number;
  readonly requestsPerSecond: number;
  readonly p99Ms: number;
  /** CPU time of the proxy's process for one request. */
  readonly cpuUs: number;
  /** Resident memory of the proxy's process after the load. */
  readonly megabytes: number;
  /** Number of connections that the proxy has opened, per request. */
  readonly connections: number;
}

/**
 * Sends requests for host names in turn over kept TLS connections, as fast as the proxy answers.
 *
 * @throws {Error} if a request fails, or a response has another status than 200
 */
export async function loadSite(
  site: Site,
  { port, task: { pid } }: SiteProxy,
  hosts: readonly string[],
  seconds: number,
): Promise<SiteLoad> {
  const target = [`https://${hosts[0]}:${port}/`, ...(hosts.length > 1 ? hosts : [])];
  const warmUp = await runWrk(site, target, WARM_UP_SECONDS);
  const [beforeMs, opened] = [cpuMs(pid), openedConnections(pid)];
  const { requests, durationUs, p99Us } = await runWrk(site, target, seconds);
  return {
    responses: warmUp.requests + requests,
    requestsPerSecond: (requests / durationUs) * 1e6,
    p99Ms: p99Us / 1e3,
    cpuUs: ((cpuMs(pid) - beforeMs) * 1e3) / requests,
    megabytes: megabytes(pid, 'Rss'),
    connections: (openedConnections(pid) - opened) / requests,
  };
}

/** @param target - URL, and the arguments of {@link SCRIPT}. */
async function runWrk(
  { cluster, client }: Site,
  target: readonly string[],
  seconds: number,
): Promise<WrkReport> {
  const wrk = ['wrk', '-d', String(seconds), ...MANY_CLIENTS, '-s', SCRIPT, ...target];
  const command = ['env', `PROXY_ADDRESS=${cluster.manager.host.address}`, ...wrk];
  const { stdout } = await cluster.lab.exec(client, command, (seconds + 20) * 1_000);
  const report = JSON.parse(stdout.slice(stdout.indexOf('{'))) as WrkReport;
  const { failed, requests } = report;
  if (failed === 0 && requests > 0) return report;
  throw new Error(
    `expected only 200 from ${target[0]}, but got ${requests} responses and ${failed} failures`,
  );
}

/** Counts the TCP connections that clients in a process's network namespace have opened. */
function openedConnections(pid: number): number {
  const lines = readFileSync(`/proc/${pid}/net/snmp`, 'utf8').match(/^Tcp: .*/gm) ?? [];
  const [names = [], values = []] = lines.map((line) => line.split(' '));
  return Number(values[names.indexOf('ActiveOpens')]);
}

/** Sends one request from a host, on a new connection. */
export async function askOnce(site: Site, from: LabHost, url: string): Promise<SiteReply> {
  const ca = readFileSync(site.certificate, 'utf8');
  const client = new SiteClient(from, site.cluster.manager.host.address, { ca });
  return await client.get(url).finally(() => client.close());
}

/**
 * Waits until a host name answers with 200 and the site's certificate.
 *
 * @returns the time of that answer, on the clock of `performance.now`
 */
export async function untilAnswered(site: Site, port: number, host: string): Promise<number> {
  const ca = readFileSync(site.certificate, 'utf8');
  const client = new SiteClient(site.client, site.cluster.manager.host.address, { ca });
  const deadline = performance.now() + PROBE_TIMEOUT_MS;
  try {
    for (;;) {
      const answer = await client
        .get(`https://${host}:${port}/`)
        .then(({ status }) => status, String);
      if (answer === 200) return performance.now();
      if (performance.now() > deadline) throw new Error(`expected 200 from ${host}: ${answer}`);
      await delay(PROBE_INTERVAL_MS);
    }
  } finally {
    client.close();
  }
}
