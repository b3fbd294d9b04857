import { setTimeout as delay } from 'node:timers/promises';
import type { Lab } from '../../test/support/lab/lab.ts';
import { compiled } from '../c-program.ts';
import { cpuMs } from '../cluster/process-usage.ts';
import type { Path } from '../ground.ts';
import { SERVER_PORT } from '../http.ts';
import type { Measurement } from '../measurements.ts';
import { SPIN, withPrograms } from './workloads.ts';

/** Time after which a flood has filled the queues, and has used up the bursts that weft allows. */
const FLOOD_START_MS = 1_500;

export const CONNECT_TIME: Measurement = {
  figures: [{ name: 'connect-p99', unit: 'ms' }],
  hasShortFlows: true,
  run: async (lab, path, seconds) => [await timeConnects(lab, path, seconds)],
};

export const LOOKUP_TIME: Measurement = {
  figures: [{ name: 'lookup-p99', unit: 'ms' }],
  hasShortFlows: true,
  run: async (lab, path, seconds) => [await timeLookups(lab, path, seconds)],
};

/**
 * Effects of one task's flood: the share of a core that an ordinary process gets, and the times of
 * another task's connects. For a flood of queries, those of its lookups.
 */
export function flood(kind: 'udp' | 'syn' | 'dns'): Measurement {
  const [probe, time] = kind === 'dns' ? ['lookup', timeLookups] : ['connect', timeConnects];
  return {
    figures: [
      { name: `${kind}-flood-share`, unit: 'cores' },
      { name: `${kind}-flood-${probe}-p99`, unit: 'ms' },
    ],
    hasShortFlows: true,
    run: (lab, path, seconds) => {
      const { from, to, address, resolver, bystanders } = path;
      if (resolver === undefined || bystanders === undefined) {
        throw new Error('expected a path with a DNS server and another task');
      }
      const target = kind === 'dns' ? resolver.address : address;
      const programs = [
        [to, SPIN],
        [to, [traffic(lab), 'sink']],
        [from, [traffic(lab), 'flood', kind, target, resolver.name]],
      ] as const;
      return withPrograms(lab, programs, async ([ordinary = 0]) => {
        await delay(FLOOD_START_MS);
        const [startMs, usedMs] = [performance.now(), cpuMs(ordinary)];
        const timeMs = await time(lab, { ...path, from: bystanders.from }, seconds);
        return [(cpuMs(ordinary) - usedMs) / (performance.now() - startMs), timeMs];
      });
    },
  };
}

function timeConnects(lab: Lab, path: Path, seconds: number): Promise<number> {
  return timeCalls(lab, path, ['connects', path.address, `${SERVER_PORT}`, `${seconds}`]);
}

function timeLookups(lab: Lab, path: Path, seconds: number): Promise<number> {
  const { address = '', name = '' } = path.resolver ?? {};
  return timeCalls(lab, path, ['lookups', address, name, `${seconds}`]);
}

async function timeCalls(lab: Lab, path: Path, args: readonly string[]): Promise<number> {
  const { stdout } = await lab.exec(path.from, [...(path.launcher ?? []), traffic(lab), ...args]);
  return Number(stdout);
}

function traffic(lab: Lab): string {
  return compiled(lab, new URL('./traffic.c', import.meta.url));
}
