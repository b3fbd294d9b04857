import { mkdtempSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { eventually } from '../test/support/lab/cluster.ts';
import type { Lab, LabHost } from '../test/support/lab/lab.ts';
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
};

/** Number of server processes, and of client threads. Each side gets half of the CPUs. */
const WORKERS = Math.max(1, Math.min(8, availableParallelism() >> 1));
const CONNECTIONS = 64;

/** Rate of HTTP requests over connections that stay open. */
export const REQUESTS: Measurement = {
  figures: [{ name: 'requests', unit: 'requests/s' }],
  run: (lab, path, seconds) => requestRate(lab, path, seconds, []),
};

/** Rate of HTTP requests with a new connection for each request. */
export const CONNECTIONS_PER_REQUEST: Measurement = {
  figures: [{ name: 'connections', unit: 'requests/s' }],
  hasShortFlows: true,
  run: (lab, path, seconds) => requestRate(lab, path, seconds, ['-H', 'Connection: close']),
};

/** Starts nginx in a network namespace. The server answers every request with a short text. */
export async function startHttpServer(lab: Lab, netns: string | LabHost): Promise<void> {
  const folder = mkdtempSync(`${lab.folder}/nginx-`);
  const temporaryPaths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    (module) => `${module}_temp_path ${folder};`,
  );
  const settings = `
    daemon off;
    pid ${folder}/pid;
    error_log stderr notice;
    worker_processes ${WORKERS};
    events { worker_connections 1000; }
    http {
      ${temporaryPaths.join(' ')}
      access_log off;
      keepalive_requests 1000000000;
      server { listen ${SERVER_PORT} reuseport; return 200 "hello\\n"; }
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
): Promise<readonly number[]> {
  const load = ['-t', String(WORKERS), '-c', String(CONNECTIONS), '-d', String(seconds)];
  const command = ['wrk', ...load, ...flags, urlOf(path)];
  const { stdout } = await lab.exec(path.from, command, (seconds + 20) * 1_000);
  const [failures] = /(Socket errors|Non-2xx).*/.exec(stdout) ?? [];
  if (failures !== undefined) throw new Error(`wrk reports failed requests: ${failures}`);
  const rate = Number(/Requests\/sec:\s+([\d.]+)/.exec(stdout)?.[1]);
  if (!(rate > 0)) throw new Error(`wrk completed no request: ${stdout}`);
  return [rate];
}

function urlOf({ address, port = SERVER_PORT }: Path): string {
  return `http://${address}:${port}/`;
}
