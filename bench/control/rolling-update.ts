import { startCluster } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { runningTasks } from '../../test/support/lab/services.ts';
import { createVersionedService, Load, type LoadReport } from '../../test/support/traffic/load.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';

const REPLICAS = 4;
const RATE = 200;
const PORT = 8080;

/** Baselines of the rows: the total number of requests, and the median latency. */
const PEERS = { requests: 'requests', p50: 'rolling-update-p50' } as const;

/** Names of the rows: the number of failed requests, and the p99 latency. */
export const rollingUpdateRowNames: readonly string[] = [
  'rolling-update-failed',
  'rolling-update-p99',
];
/** Names of the baselines that {@link rollingUpdateRows} compares with. */
export const rollingUpdatePeers: readonly string[] = Object.values(PEERS);

/**
 * Measures failed requests and latency during a rolling update. Ignores `--runs`, because the main
 * result is a count and not a speed.
 */
export async function* rollingUpdateRows(
  { only }: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  try {
    const { requests, failed, p50Ms, p99Ms } = await measureRollingUpdate();
    const rows = [
      row('rolling-update-failed', 'requests', [failed], PEERS.requests, [requests]),
      row('rolling-update-p99', 'ms', [p99Ms], PEERS.p50, [p50Ms]),
    ];
    for (const made of rows) if (only?.includes(made.name) ?? true) yield made;
  } catch (error) {
    complain(`rolling-update: ${error instanceof Error ? error.message : error}`, true);
  }
}

/** Request counts and latencies of a service during a rolling update. */
export type RollingUpdateFigures = Pick<
  LoadReport,
  'requests' | 'failed' | 'p50Ms' | 'p99Ms' | 'seconds'
>;

/**
 * Updates a published service of four replicas on three hosts, one task at a time. Meanwhile an
 * external client sends 200 requests per second to the hosts in turn, each on a new connection.
 *
 * @throws {Error} if the lab cannot be created, or if the update does not finish
 */
export async function measureRollingUpdate(): Promise<RollingUpdateFigures> {
  const lab = new Lab();
  try {
    const client = lab.addHost('client');
    const cluster = await startCluster(lab, 3);
    const urls = await createVersionedService(cluster, client, { port: PORT, replicas: REPLICAS });
    const load = await Load.start(lab, client, urls, { rate: RATE });
    await cluster.manager.weft('service', 'update', '--env-add', 'VERSION=v2', 'web');
    await runningTasks(cluster, 'web', REPLICAS);
    const { requests, failed, p50Ms, p99Ms, seconds } = await load.stop();
    return { requests, failed, p50Ms, p99Ms, seconds };
  } finally {
    await lab.close();
  }
}
