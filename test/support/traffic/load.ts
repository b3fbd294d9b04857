import type { ChildProcess } from 'node:child_process';
import { type Cluster, eventually } from '../lab/cluster.ts';
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';
import { runningTasks } from '../lab/services.ts';

const SERVER = new URL('./version-server.mjs', import.meta.url).pathname;
const CLIENT = new URL('./load-client.ts', import.meta.url).pathname;
const TARGET = 80;

/** Result of a load run. */
export interface LoadReport {
  readonly requests: number;
  /** Number of requests that timed out, were refused, or lost their connection. */
  readonly failed: number;
  /**
   * Median latency from a request's scheduled start to its response, excluding the server's
   * intentional delay.
   */
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly seconds: number;
  /** Number of responses from each version of the service. */
  readonly versions: Readonly<Record<string, number>>;
  /** Service version in the last response. */
  readonly last: string;
  /** Messages of the first 20 failures. */
  readonly errors: readonly string[];
}

export interface LoadOptions {
  /** Requests per second. */
  readonly rate: number;
  /**
   * Interval between extra requests that the server delays by `slowMs`. If absent, no request is
   * delayed.
   */
  readonly slowEveryMs?: number;
  readonly slowMs?: number;
  /** Timeout of a request. The default covers four retransmissions of a lost SYN. */
  readonly timeoutMs?: number;
}

/** Load generator on a lab host that sends requests on a fixed schedule. */
export class Load {
  readonly #child: ChildProcess;
  readonly #lines: Lines;

  private constructor(child: ChildProcess) {
    this.#child = child;
    this.#lines = new Lines(child);
  }

  /** Starts the load generator and waits for the first response from the first URL. */
  static async start(
    lab: Lab,
    host: LabHost | string,
    urls: readonly string[],
    { rate, slowEveryMs = 0, slowMs = 0, timeoutMs = 40_000 }: LoadOptions,
  ): Promise<Load> {
    const numbers = [rate, slowEveryMs, slowMs, timeoutMs].map(String);
    const load = new Load(lab.spawn(host, [process.execPath, CLIENT, ...numbers, ...urls]));
    await load.#lines.until(/^ready$/);
    return load;
  }

  /** Stops sending requests, waits for all pending responses, and returns the report. */
  async stop(): Promise<LoadReport> {
    this.#child.stdin?.end();
    return JSON.parse(await this.#lines.next()) as LoadReport;
  }

  /** Works like {@link stop}, but keeps the process for {@link resume}. */
  async pause(): Promise<LoadReport> {
    this.#child.stdin?.write('\n');
    return JSON.parse(await this.#lines.next()) as LoadReport;
  }

  /** Starts another run with its own report, and waits for the first response. */
  async resume(): Promise<void> {
    this.#child.stdin?.write('\n');
    await this.#lines.until(/^ready$/);
  }
}

/**
 * Creates the service `web` and waits until its published port responds on every host. The tasks
 * respond with their version and exit immediately on a stop signal.
 *
 * @param port - Published port.
 * @param network - Network of the service. Without a network, the service has only its published
 *   port.
 * @returns the service's URL on each host
 */
export async function createVersionedService(
  cluster: Cluster,
  client: LabHost,
  {
    port,
    replicas,
    network,
    constraint,
  }: {
    readonly port: number;
    readonly replicas: number;
    readonly network?: string;
    readonly constraint?: string;
  },
): Promise<readonly string[]> {
  const { lab, manager, agents } = cluster;
  await manager.weft(
    ...['service', 'create', '--runtime', 'process', '--name', 'web', '--env', 'VERSION=v1'],
    ...['--replicas', String(replicas), '--publish', `${port}:${TARGET}`],
    ...(network === undefined ? [] : ['--network', network]),
    ...(constraint === undefined ? [] : ['--constraint', constraint]),
    ...['--stop-grace-period', '40s'],
    ...['--update-monitor', '500ms', '--rollback-monitor', '500ms'],
    ...[process.execPath, SERVER, String(TARGET)],
  );
  await runningTasks(cluster, 'web', replicas);
  const urls = agents.map(({ host }) => `http://${host.address}:${port}`);
  for (const url of urls) {
    await eventually(`${url} answers`, async () => {
      const answered = lab.exec(client, ['curl', '-fsS', '--max-time', '2', url]);
      return await answered.then(() => true).catch(() => undefined);
    });
  }
  return urls;
}
