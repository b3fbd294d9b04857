import { spawnSync } from 'node:child_process';
import { startCluster } from '../test/support/lab/cluster.ts';
import { Lab } from '../test/support/lab/lab.ts';
import { BASELINE, buildCommit, buildPackage } from './package.ts';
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

/** Lists the baselines: `node -e 0`, `docker --version`, and the same command of another commit. */
export function startPeers(): string[] {
  return [...Object.keys(PEERS), BASELINE];
}

/**
 * Measures the time from the start to the exit of CLI commands of the built package. The row
 * `status` asks the manager of a cluster of two nodes.
 */
export async function* benchStart(options: BenchOptions): AsyncGenerator<Row> {
  const { runs, only, peers, baseline } = options;
  const program = await buildPackage();
  const earlier = baseline === undefined ? undefined : await buildCommit(baseline);
  const lab = new Lab();
  try {
    const { manager } = await startCluster(lab, 2, [], program);
    const status = (socket: string) => ['-H', `unix://${socket}`, 'status'];
    const calls = {
      version: { args: ['--version'], exitCode: 0 },
      status: { args: status(manager.socket), exitCode: 0 },
      'status-no-agent': { args: status(`${lab.folder}/missing.sock`), exitCode: 1 },
    };
    for (const name of ROWS.filter((one) => only?.includes(one) ?? true)) {
      const { args, exitCode } = calls[name];
      const weft = (path: string): Timed => ({
        command: [process.execPath, path, ...args],
        exitCode,
      });
      const others = Object.entries({
        ...PEERS,
        ...(earlier && { [BASELINE]: weft(earlier) }),
      }).filter(([peer]) => peers?.includes(peer) ?? true);
      const [ours = [], ...theirs] = durationsMs(
        [weft(program), ...others.map(([, timed]) => timed)],
        runs,
      );
      for (const [index, [peer]] of others.entries()) {
        yield row(name, 'ms', ours, peer, theirs[index] ?? []);
      }
    }
  } finally {
    await lab.close();
  }
}

/**
 * Times `runs` runs of each command, in turns. A first turn fills the page cache and the compile
 * cache.
 */
function durationsMs(commands: readonly Timed[], runs: number): number[][] {
  for (const command of commands) durationMs(command);
  const turns = Array.from({ length: runs }, () => commands.map(durationMs));
  return commands.map((_, index) => turns.map((turn) => turn[index] ?? Number.NaN));
}

function durationMs({ command, exitCode }: Timed): number {
  const [file, ...args] = command;
  const startMs = performance.now();
  const { status, stderr, error } = spawnSync(file, args, { encoding: 'utf8' });
  if (status === exitCode) return performance.now() - startMs;
  throw new Error(`Cannot time "${command.join(' ')}": ${error?.message ?? stderr}`);
}
