// The data plane of the current checkout against that of another commit. This shows the cost of
// what no setting turns off, such as connection tracking or the host's routing rules.
import { setTimeout as delay } from 'node:timers/promises';
import type { Cluster } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { Ground, type Path, type Side } from '../ground.ts';
import { CONNECTIONS_PER_REQUEST, HTTP_PROGRAMS, REQUESTS } from '../http.ts';
import { RTT, TCP_ONE, UDP_SMALL } from '../measurements.ts';
import { BASELINE, buildCommit, buildPackage } from '../package.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { createPair, FAST_PATH_OFF, fastPath, type Pair, pathOf, startPair } from '../weft.ts';
import { REST_SECONDS, residentMegabytes } from './memory.ts';
import { vipPath, weftPublished } from './published-port.ts';
import { rowNames, type Suite, SuiteRunner } from './suite-runner.ts';

/** Cluster of two agents of one program, and a pair of tasks for each packet path. */
interface Contender {
  readonly cluster: (ground: Ground) => Promise<Cluster>;
  readonly fast: Sides;
  readonly userspace: Sides;
  readonly encrypted: Sides;
  readonly published: Side;
}

/** Paths from one task to another: to the task's address, and to an HTTP server behind the VIP. */
interface Sides {
  readonly tasks: (ground: Ground) => Promise<Pair>;
  readonly direct: Side;
  readonly vip: Side;
}

/**
 * Measures throughput, packet rate, round-trip time, new connections and memory of both programs.
 * Both clusters run throughout, and the runs alternate between them.
 */
export async function* benchVisibility(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const { baseline } = options;
  if (baseline === undefined) {
    complain(
      'Cannot bench visibility: expected --baseline COMMIT, as in "--baseline HEAD~1"',
      true,
    );
    return;
  }
  const ours = contender('weft', buildPackage);
  const theirs = contender(BASELINE, () => buildCommit(baseline));
  const lab = new Lab();
  try {
    const ground = new Ground(lab, options.packetThreads);
    const runner = new SuiteRunner(ground, options, complain);
    const memory = (name: string, restSeconds: number) =>
      runner.measure([name], () => compareMemory(ground, name, [ours, theirs], restSeconds));
    yield* memory('rss-at-rest', REST_SECONDS);
    yield* runner.compare(suitesOf(ours, theirs));
    yield* memory('rss-after-load', 0);
  } finally {
    await lab.close();
  }
}

/** Lists the rows of the visibility benchmark, in output order. */
export function visibilityRows(): string[] {
  const any = contender(BASELINE, buildPackage);
  const figures = suitesOf(any, any).flatMap((suite) =>
    suite.measurements.flatMap((measurement) => rowNames(suite, measurement)),
  );
  return ['rss-at-rest', ...figures, 'rss-after-load'];
}

function suitesOf(ours: Contender, theirs: Contender): Suite[] {
  const onBothPaths = (to: 'direct' | 'vip', suite: Pick<Suite, 'prefix' | 'measurements'>) =>
    (['fast', 'userspace'] as const).map((path) => ({
      ...suite,
      suffix: path === 'fast' ? '' : '-userspace',
      ours: ours[path][to],
      peers: [theirs[path][to]],
    }));
  return [
    ...onBothPaths('direct', { measurements: [TCP_ONE, UDP_SMALL, RTT] }),
    {
      suffix: '-encrypted',
      ours: ours.encrypted.direct,
      peers: [theirs.encrypted.direct],
      measurements: [TCP_ONE],
    },
    {
      prefix: 'published-',
      ours: ours.published,
      peers: [theirs.published],
      measurements: [REQUESTS, CONNECTIONS_PER_REQUEST],
    },
    // These suites come last, so that the last row shows the memory of many short connections.
    ...onBothPaths('vip', { prefix: 'vip-', measurements: [CONNECTIONS_PER_REQUEST] }),
  ];
}

function contender(name: string, build: (ground: Ground) => Promise<string>): Contender {
  const cluster = (ground: Ground) => startPair(ground, name, ({ address }) => address, { build });
  const sides = (
    network: string,
    flags: readonly string[],
    path: (pair: Pair) => Promise<Path>,
  ) => {
    const tasks = async (ground: Ground) => createPair(await ground.once(cluster), network, flags);
    return {
      tasks,
      direct: { name, build: async (ground: Ground) => path(await ground.once(tasks)) },
      vip: {
        name,
        programs: HTTP_PROGRAMS,
        build: async (ground: Ground) => vipPath(await ground.once(tasks)),
      },
    };
  };
  const fast = sides('plain', [], fastPath);
  // As in the data plane benchmark, the cluster has a network besides the ingress network.
  const publishing = async (ground: Ground) => (await ground.once(fast.tasks)).cluster;
  return {
    cluster,
    fast,
    userspace: sides('userspace', FAST_PATH_OFF, async (pair) => pathOf(pair)),
    encrypted: sides('encrypted', ['--opt', 'encrypted'], async (pair) => pathOf(pair)),
    published: weftPublished('local', name, publishing),
  };
}

async function* compareMemory(
  ground: Ground,
  name: string,
  contenders: readonly [Contender, Contender],
  restSeconds: number,
): AsyncGenerator<Row> {
  for (const { fast, userspace } of contenders) {
    await ground.once(fast.tasks);
    await ground.once(userspace.tasks);
  }
  await delay(restSeconds * 1_000);
  const [ours, theirs] = contenders;
  const megabytes = async ({ cluster }: Contender) => [
    residentMegabytes(await ground.once(cluster)),
  ];
  yield row(name, 'MB', await megabytes(ours), BASELINE, await megabytes(theirs));
}
