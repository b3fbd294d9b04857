import { mkdtempSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { eventually } from '../test/support/lab/cluster.ts';
import type { Lab, LabHost } from '../test/support/lab/lab.ts';
import { cpuMs } from './cluster/process-usage.ts';
import type { Path } from './ground.ts';
import type { Measurement } from './measurements.ts';
import { startDaemon } from './peers/daemon.ts';

/** Port of the server that {@link startHttpServer} starts. */
export const SERVER_PORT = 80;
/** Debian package of each program that the HTTP measurements need. */
export const HTTP_PROGRAMS: Readonly<Record<string, string>> = {
  nginx: 'nginx-light',
  wrk: 'wrk',
  curl: 'curl',
  gcc: 'gcc',
};

/** Number of server processes, and of client threads. Each side gets half of the CPUs. */
const WORKERS = Math.max(1, Math.min(8, availableParallelism() >> 1));
const CLIENTS = 64;
/** Flags of wrk for 64 connections. */
export const MANY_CLIENTS = ['-t', String(WORKERS), '-c', String(CLIENTS)];
const CLOSE = ['-H', 'Connection: close'];
/** Maximum number of connections of a server process, and of those that wait for it. */
const SERVER_CONNECTIONS = 18_000;

/** Rate of HTTP requests over connections that stay open. */
export const REQUESTS: Measurement = {
  figures: [{ name: 'requests', unit: 'requests/s' }],
  run: async (lab, path, seconds) => [await requestRate(lab, path, seconds, MANY_CLIENTS)],
};

/** Rate of HTTP requests with a new connection each. */
export const CONNECTIONS: Measurement = {
  figures: [{ name: 'connections', unit: 'requests/s' }],
  hasShortFlows: true,
  run: async (lab, path, seconds) => [
    await requestRate(lab, path, seconds, [...MANY_CLIENTS, ...CLOSE]),
  ],
};

/** Rate of {@link CONNECTIONS}, and the CPU time of all agents for one. */
export const CONNECTIONS_PER_REQUEST: Measurement = {
  figures: [...CONNECTIONS.figures, { name: 'connection-cpu', unit: 'ms', goal: 0.1 }],
  hasShortFlows: true,
  run: async (lab, path, seconds) => {
    const agentsMs = () => (path.agents ?? []).reduce((sum, { pid }) => sum + cpuMs(pid), 0);
    const beforeMs = agentsMs();
    const [rate = 0] = await CONNECTIONS.run(lab, path, seconds);
    return [rate, (agentsMs() - beforeMs) / (rate * seconds)];
  },
};

/** Rate of HTTP requests of one client, which opens one connection after the other. */
export const SERIAL_CONNECTIONS: Measurement = {
  figures: [{ name: 'serial-connections', unit: 'requests/s' }],
  hasShortFlows: true,
  run: async (lab, path, seconds) => [
    await requestRate(lab, path, seconds, ['-t', '1', '-c', '1', ...CLOSE]),
  ],
};

/** Starts nginx in a network namespace. The server answers every request with a short text. */
export async function startHttpServer(
  lab: Lab,
  netns: string | LabHost,
  ports: readonly number[] = [SERVER_PORT],
  workers: number = WORKERS,
): Promise<void> {
  const backlogs = ['core.somaxconn', 'ipv4.tcp_max_syn_backlog'];
  await lab.exec(netns, [
    'sysctl',
    '-qw',
    ...backlogs.map((key) => `net.${key}=${SERVER_CONNECTIONS}`),
  ]);
  const listeners = ports.map((port) => `listen ${port} reuseport backlog=${SERVER_CONNECTIONS};`);
  const folder = mkdtempSync(`${lab.folder}/nginx-`);
  const temporaryPaths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    (module) => `${module}_temp_path ${folder};`,
  );
  const settings = `
    daemon off;
    pid ${folder}/pid;
    error_log stderr notice;
    worker_processes ${workers};
    events { worker_connections ${SERVER_CONNECTIONS}; }
    http {
      ${temporaryPaths.join(' ')}
      access_log off;
      keepalive_requests 1000000000;
      keepalive_timeout 1h;
      server { ${listeners.join(' ')} return 200 "hello\\n"; }
    }`;
  writeFileSync(`${folder}/nginx.conf`, settings);
  const command = ['nginx', '-e', 'stderr', '-c', `${folder}/nginx.conf`];
  await startDaemon(lab, netns, command, /start worker process \d/);
}

/**
 * Waits until the server of a path answers a request.
 *
 * @throws {Error} if no answer arrives
 */
export async function untilServed(lab: Lab, path: Path): Promise<void> {
  const command = ['curl', '--fail', '--noproxy', '*', '--max-time', '1', urlOf(path)];
  await eventually(`${urlOf(path)} answers`, () =>
    lab.exec(path.from, command).catch(() => undefined),
  );
}

/** Runs wrk. A failed request is an error, because wrk counts error responses as requests. */
async function requestRate(
  lab: Lab,
  path: Path,
  seconds: number,
  flags: readonly string[],
): Promise<number> {
  // With half of its ports in TIME-WAIT, a client's `connect` takes milliseconds on any path.
  await lab.exec(path.from, ['sysctl', '-qw', 'net.ipv4.tcp_max_tw_buckets=4096']);
  const command = [...(path.launcher ?? []), 'wrk', '-d', String(seconds), ...flags, urlOf(path)];
  const { stdout } = await lab.exec(path.from, command, (seconds + 20) * 1_000);
  const [failures] = /(Socket errors|Non-2xx).*/.exec(stdout) ?? [];
  if (failures !== undefined) throw new Error(`wrk reports failed requests: ${failures}`);
  const rate = Number(/Requests\/sec:\s+([\d.]+)/.exec(stdout)?.[1]);
  if (!(rate > 0)) throw new Error(`wrk completed no request: ${stdout}`);
  return rate;
}

function urlOf({ address, port = SERVER_PORT }: Path): string {
  return `http://${address}:${port}/`;
}
