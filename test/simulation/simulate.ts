// Executes the plan of a fault run on a simulated cluster, and has its history judged.
import { hash } from 'node:crypto';
import { commandTree } from '../../src/cli/main.ts';
import { HTTP_PROXY_NAME } from '../../src/protocol/options/http-routes.ts';
import type { Violation } from '../faults/guarantees.ts';
import type { Event } from '../faults/history.ts';
import { judge } from '../faults/judge.ts';
import {
  BARE,
  drawPlan,
  type Fault,
  isOfGate,
  type Plan,
  type Step,
  usualMs,
} from '../faults/plan.ts';
import { execute } from '../faults/steps.ts';
import { recordLog } from '../support/lab/agent-record.ts';
import { quietTerminal } from '../support/lab/inline-cli.ts';
import { SEED } from '../support/seed.ts';
import { SimBed } from './sim-bed.ts';
import { World } from './world.ts';

/** Faults whose subject is the real kernel. */
const OF_KERNEL: readonly Fault['kind'][] = ['full-run-directory', 'vpn', 'no-forwarding'];
/** Simulated time after which a run counts as hung. */
const LIMIT_MS = 4 * 3_600_000;

// Loading a module takes real time, so a simulation must find all of them loaded.
await commandTree(quietTerminal());
await new Response('').text();

export interface Simulated {
  readonly history: readonly Event[];
  readonly violations: readonly Violation[];
  readonly log: readonly string[];
}

/** Returns a seed's plan with one manager, and without what needs HAProxy, a release or a kernel. */
export function drawSimulatedPlan(seed: number, seconds: number): Plan {
  const plan = drawPlan(seed, 2 * seconds, false, 1);
  const steps: Step[] = [];
  let totalMs = 0;
  for (const step of plan.steps.filter(canSimulate)) {
    if (totalMs >= seconds * 1_000 && step.operation?.kind !== 'permit') break;
    steps.push(step);
    totalMs += usualMs(step);
  }
  return {
    ...{ ...plan, seconds, steps, startsOld: false, isSimulated: true },
    services: plan.services
      .filter(({ name }) => name !== BARE)
      .map(({ hostName: _, gate: __, ...one }) => one),
  };
}

function canSimulate(step: Step): boolean {
  const { operation, faults = [] } = step;
  if (isOfGate(step) || operation?.kind === 'upgrade' || operation?.kind === 'route') return false;
  if (operation?.kind === 'update' && [BARE, HTTP_PROXY_NAME].includes(operation.service))
    return false;
  return !faults.some(({ kind }) => OF_KERNEL.includes(kind));
}

/** Forms a cluster of a manager and workers, and gives it to the script of a test. */
export async function withCluster(
  count: number,
  script: (bed: SimBed) => Promise<void>,
  initFlags: readonly string[] = [],
): Promise<void> {
  const nodes = Array.from({ length: count }, (_, index) => ({
    name: `host${index + 1}`,
    isManager: index === 0,
    hasEngine: false,
  }));
  const world = new World(SEED);
  const bed = new SimBed(world, { ...drawSimulatedPlan(SEED, 0), nodes });
  await world
    .run(LIMIT_MS, () => bed.formClusterWith(initFlags).then(() => script(bed)))
    .finally(() => {
      bed.close();
      recordLog('simulated-agents', `${bed.log.join('\n')}\n`);
    });
}

/** Returns a short hash of everything that a run has recorded. */
export function digestOf({ history, log }: Simulated): string {
  return hash('sha256', JSON.stringify([history, log])).slice(0, 12);
}

export async function simulate(plan: Plan): Promise<Simulated> {
  const world = new World(plan.seed);
  const bed = new SimBed(world, plan);
  const crashes: Violation[] = [];
  await world
    .run(LIMIT_MS, () => execute(bed))
    .catch((error: Error) => {
      crashes.push({ guarantee: 'run', text: `A process has crashed: ${error.stack}`, events: [] });
    });
  bed.close();
  const history = bed.journal.read();
  return { history, violations: crashes.length > 0 ? crashes : judge(history), log: bed.log };
}
