import { lstatSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { HeapSpaceInfo } from 'node:v8';
import { eventually, type LabAgent } from '../support/lab/cluster.ts';
import type { Sample } from './slopes.ts';

/** Program whose agents {@link sampleOf} can measure. */
export const PROBED_WEFT: string = join(import.meta.dirname, 'probed-weft.mjs');
/** Unit of `st_blocks`, see stat(2). */
const BLOCK_BYTES = 512;
/** Pattern of V8's spaces for machine code, and for bytecode and deoptimization data. */
const CODE_SPACE = /^(code|trusted)_/;

export async function sampleOf(agent: LabAgent, minute: number): Promise<Sample> {
  const { code = [], data = [] } = Object.groupBy(await collectedHeap(agent), (space) =>
    CODE_SPACE.test(space.space_name) ? 'code' : 'data',
  );
  const proc = `/proc/${agent.pid}`;
  const mappings = readFileSync(`${proc}/smaps`, 'utf8').split(/\n(?=[0-9a-f]+-)/);
  // An agent drops the pages of Node's binary whenever it is idle, so they come and go.
  const residentKiB = mappings
    .filter((text) => !text.includes(process.execPath))
    .map((text) => Number(/^Rss: +(\d+)/m.exec(text)?.[1]));
  const blocks = [agent.stateDirectory, agent.runDirectory].flatMap(blocksBelow);
  return {
    minute,
    heapMB: sum(data.map((space) => space.space_used_size)) / 1e6,
    codeMB: sum(code.map((space) => space.space_used_size)) / 1e6,
    rssMB: (sum(residentKiB) * 1024) / 1e6,
    mappings: mappings.length,
    descriptors: readdirSync(`${proc}/fd`).length,
    files: blocks.length,
    filesMB: (sum(blocks) * BLOCK_BYTES) / 1e6,
  };
}

async function collectedHeap(agent: LabAgent): Promise<readonly HeapSpaceInfo[]> {
  let spaces: readonly HeapSpaceInfo[] | undefined;
  agent.onLog = (line) => {
    if (line.startsWith('heap ')) spaces = JSON.parse(line.slice('heap '.length));
  };
  process.kill(agent.pid, 'SIGUSR2');
  return await eventually(`${agent.host.name} reports its heap`, async () => spaces, 120_000);
}

/** Returns the blocks of each file and directory, except those that the agent removes meanwhile. */
function blocksBelow(path: string): number[] {
  try {
    const stats = lstatSync(path);
    const names = stats.isDirectory() ? readdirSync(path) : [];
    return [stats.blocks, ...names.flatMap((name) => blocksBelow(join(path, name)))];
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return [];
    throw error;
  }
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
