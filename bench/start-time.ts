import { spawnSync } from 'node:child_process';
import { startCluster } from '../test/support/lab/cluster.ts';
import { Lab } from '../test/support/lab/lab.ts';
import { buildPackage } from './package.ts';
import { type BenchOptions, type Row, row } from './rows.ts';

/** Command to time, with its expected exit code. */
interface Timed {
  readonly command: readonly [string, ...string[]];
  readonly exitCode: number;
}

const ROWS = ['version', 'status', 'status-no-agent'] as const;
const PEERS: Readonly<Record<string, Timed>> = {
  node: { command: [process.execPath, '-e', '0'], exitCode: 0 },
  docker: { command: ['docker', '--version'], exitCode: 0 },
};

/** Lists the rows of the start time benchmark, in output order. */
export function startRows(): string[] {
  return [...ROWS];
}

/** Lists the baselines of the start time benchmark: `node -e 0` and `docker --version`. */
export function startPeers(): string[] {
  return Object.keys(PEERS);
}

/**
 * Measures the time from the start to the exit of CLI commands of the built package. The row
 * `status` asks the manager of a cluster of two nodes.
 */
export async function* benchStart({ runs, only, peers }: BenchOptions): AsyncGenerator<Row> {
  const program = await buildPackage();
  const lab = new Lab();
  try {
    const { manager } = await startCluster(lab, 2, [], program);
    const weft = (...args: string[]) => [process.execPath, program, ...args] as const;
    const status = (socket: string) => weft('-H', `unix://${socket}`, 'status');
    const commands: Record<(typeof ROWS)[number], Timed> = {
      version: { command: weft('--version'), exitCode: 0 },
      status: { command: status(manager.socket), exitCode: 0 },
      'status-no-agent': { command: status(`${lab.folder}/missing.sock`), exitCode: 1 },
    };
    const baselines = Object.entries(PEERS)
      .filter(([peer]) => peers?.includes(peer) ?? true)
      .map(([peer, timed]) => ({ peer, theirs: durationsMs(timed, runs) }));
    for (const name of ROWS.filter((one) => only?.includes(one) ?? true)) {
      const ours = durationsMs(commands[name], runs);
      for (const { peer, theirs } of baselines) yield row(name, 'ms', ours, peer, theirs);
    }
  } finally {
    await lab.close();
  }
}

/** Times `runs` runs of a command, after one run that fills the page cache and the compile cache. */
function durationsMs({ command, exitCode }: Timed, runs: number): number[] {
  const [file, ...args] = command;
  const time = (): number => {
    const startMs = performance.now();
    const { status, stderr, error } = spawnSync(file, args, { encoding: 'utf8' });
    if (status === exitCode) return performance.now() - startMs;
    throw new Error(`Cannot time "${command.join(' ')}": ${error?.message ?? stderr}`);
  };
  time();
  return Array.from({ length: runs }, time);
}
