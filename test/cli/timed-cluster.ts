// A real manager with two simulated nodes, whose time passes while a command waits.
import type { Test } from 'tap';
import { FakeAgent } from '../support/manager/manager-agent.ts';
import type { WeftOptions } from './fake-agent.ts';
import { startRealManager } from './real-manager.ts';

export async function startTimedCluster(t: Test) {
  const manager = await startRealManager(t);
  const { lab, agent: alpha } = manager;
  const beta = await FakeAgent.join(lab, 'beta');
  /** Runs a command line. The result has its simulated duration. */
  const run = async (line: string, stack?: string, options?: WeftOptions) => {
    const startMs = lab.time.nowMs();
    const result = await manager.run(line, stack, { clock: lab.time, ...options });
    return { ...result, seconds: (lab.time.nowMs() - startMs) / 1_000 };
  };
  const create = async (name: string, flags: string) => {
    const result = await run(`service create --runtime process --name ${name} ${flags} x`);
    t.has(result, { code: 0, stderr: '' });
  };
  const after = (seconds: number, action: () => unknown) =>
    lab.time.schedule(lab.time.nowMs() + seconds * 1_000, action);
  /** Makes a node neglect a duty for some time. */
  const delay = (agent: FakeAgent, duty: 'stopsTasks' | 'confirmsChanges', seconds: number) => {
    agent[duty] = false;
    after(seconds, () => {
      agent[duty] = true;
      return agent.react();
    });
  };
  return { lab, alpha, beta, run, create, after, delay };
}

/** Counts the tasks that have started on a node, and have not stopped. */
export function alive({ states }: FakeAgent): number {
  return [...states.values()].filter((state) => state === 'running').length;
}
