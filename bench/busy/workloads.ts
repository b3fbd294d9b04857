// Programs that compete with the network. Each has its own session, and so the weight of a container.
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { ControlGroups } from '../../src/io/linux/control-groups.ts';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import { Lines } from '../../test/support/lab/lines.ts';
import { compiled } from '../c-program.ts';
import type { Ground, Path } from '../ground.ts';
import { buildPackage } from '../package.ts';

export const SPIN: readonly string[] = ['sh', '-c', 'echo ready; while :; do :; done'];
const BUSY_PROCESSES = 16;
const MEMORY_BYTES = 1536 * 2 ** 20;
/** Memory that the thrashing task leaves for the pages of all files, including the agents' code. */
const SPARE_MEGABYTES = 64;

export type Workload = (ground: Ground) => Promise<NonNullable<Path['beside']>>;

/** Memory cgroup that stands for a host with little memory. */
interface SmallHost {
  readonly directory: string;
  /** Words that run a command there. */
  readonly enter: readonly string[];
}

/** Runs `work` while the programs run. Each program prints a line when it is ready. */
export async function withPrograms<Result>(
  lab: Lab,
  programs: readonly (readonly [netns: string | LabHost, command: readonly string[]])[],
  work: (pids: readonly number[]) => Promise<Result>,
): Promise<Result> {
  const children = programs.map(([netns, command]) => lab.spawn(netns, ['setsid', ...command]));
  const ended = children.map((child) => once(child, 'exit'));
  try {
    await Promise.all(children.map((child) => new Lines(child).next()));
    const result = await work(children.map(({ pid }) => pid ?? 0));
    if (children.some(({ exitCode, signalCode }) => (exitCode ?? signalCode) !== null)) {
      throw new Error('a competing program has ended early');
    }
    return result;
  } finally {
    for (const child of children) child.kill('SIGKILL');
    await Promise.all(ended);
  }
}

export const busyProcesses: Workload = async ({ lab, hosts }) => {
  const programs = Array.from({ length: BUSY_PROCESSES }, () => [hosts[0], SPIN] as const);
  return (work) => withPrograms(lab, programs, work);
};

/** Task that takes the memory of the agents' host, and keeps the disk busy. */
export const thrashingTask: Workload = async (ground) => {
  const { lab, hosts } = ground;
  const { directory, enter } = await ground.once(smallHost);
  const thrash = compiled(lab, new URL('./thrash.c', import.meta.url));
  return (work) => {
    const megabytes = Math.floor(availableBytes(directory) / 2 ** 20) - SPARE_MEGABYTES;
    const command = [...enter, thrash, String(megabytes), `${lab.folder}/thrashed`];
    return withPrograms(lab, [[hosts[0], command]], work);
  };
};

/** Returns the command for the pair `name`, whose agents share their memory with the {@link thrashingTask}. */
export async function weftOnSmallHost(ground: Ground, name: string): Promise<readonly string[]> {
  const { lab, hosts } = ground;
  const { enter } = await ground.once(smallHost);
  // On a real host, the run directory with the connection table is in memory.
  for (const host of ['a', 'b']) {
    execFileSync('mount', ['--mkdir', '-t', 'tmpfs', 'weft', `${lab.folder}/${name}-${host}-run`]);
  }
  // A cgroup can evict only the pages that it has loaded, and that no other agent has locked.
  const node = `${lab.folder}/${name}-node`;
  await lab.exec(hosts[0], [...enter, 'cp', '--reflink=never', process.execPath, node]);
  return [...enter, node, await ground.once(buildPackage)];
}

/** Call it after the lab has closed. The lab itself does not wait for killed agents to leave. */
export async function removeSmallHost({ prefix }: Lab): Promise<void> {
  await (await ControlGroups.find(SILENT_LOG)).remove(`${prefix}small`);
}

async function smallHost({ lab }: Ground): Promise<SmallHost> {
  const groups = await ControlGroups.find(SILENT_LOG);
  const [file = ''] = await groups.create(`${lab.prefix}small`, { memoryBytes: MEMORY_BYTES });
  return { directory: dirname(file), enter: ['sh', '-c', 'echo 0 >"$0" && exec "$@"', file] };
}

/** Returns the memory of a cgroup that is free, or that holds files. */
function availableBytes(directory: string): number {
  const read = (name: string) => readFileSync(`${directory}/${name}`, 'utf8');
  const stat = read('memory.stat');
  const usage = /^rss /m.test(stat) ? 'memory.usage_in_bytes' : 'memory.current';
  const files = [...stat.matchAll(/^(?:in)?active_file (\d+)$/gm)].map(([, bytes]) =>
    Number(bytes),
  );
  return files.reduce((sum, bytes) => sum + bytes, MEMORY_BYTES - Number(read(usage)));
}
