// Executes a plan on real agents, and has its history judged.
import { copyFileSync, existsSync, mkdirSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { WireCapture } from '../support/lab/wire-capture.ts';
import { type Event, nowMs } from './history.ts';
import { findLeftovers, searchCapture, takeCensus, takeInventory } from './inspector.ts';
import { judge, type Violation } from './judge.ts';
import { inject } from './nemesis.ts';
import { operate } from './operator.ts';
import { hasSites, type Plan, type Step } from './plan.ts';
import { Testbed } from './testbed.ts';
import { Workload } from './workload.ts';

/** Duration of the traffic before the first step. Takes the long flows to the fast path. */
const WARM_UP_MS = 3_000;
/** Folder with the evidence of failed runs. */
const EVIDENCE = join(tmpdir(), 'weft-fault-runs');

export interface RunResult {
  readonly history: readonly Event[];
  readonly violations: readonly Violation[];
  /** Folder with the history and the agents' logs, if the run has failed or keeps them. */
  readonly evidence?: string;
}

export async function run(plan: Plan, keepsEvidence = false): Promise<RunResult> {
  const bed = await Testbed.open(plan);
  const violations: Violation[] = [];
  try {
    bed.journal.record({ kind: 'plan', plan, epochMs: Date.now() });
    await execute(bed).catch((error: Error) => {
      bed.journal.record({ kind: 'problem', text: `The run ended early: ${error.message}` });
    });
    const history = bed.journal.read();
    violations.push(...judge(history));
    const isKept = keepsEvidence || violations.length > 0;
    return { history, violations, ...(isKept && { evidence: saveEvidence(bed) }) };
  } finally {
    // The lab reports the stacks of crashed agents when it closes.
    await bed.close().catch((error: Error & { readonly crashes?: string }) => {
      violations.push({ guarantee: 'run', text: error.crashes ?? error.message, events: [] });
    });
  }
}

async function execute(bed: Testbed): Promise<void> {
  const workload = new Workload(bed);
  const capture = hasSites(bed.plan) ? await WireCapture.start(bed.lab) : undefined;
  await bed.formCluster();
  await workload.settle();
  const before = await takeInventory(bed);
  await workload.deploy();
  workload.enter('running');
  await delay(WARM_UP_MS);
  for (const step of bed.plan.steps) {
    await takeStep(bed, workload, step);
    await delay(step.calmMs);
  }
  workload.enter('steady');
  await takeCensus(bed);
  workload.enter('removal');
  await workload.remove();
  await findLeftovers(bed, before);
  if (capture !== undefined) await searchCapture(bed, capture);
}

async function takeStep(bed: Testbed, workload: Workload, step: Step): Promise<void> {
  const { operation, faults = [], isFaultFirst } = step;
  const suffer = () => Promise.all(faults.map((fault) => inject(bed, fault)));
  if (operation === undefined) {
    await suffer();
    return await workload.settle();
  }
  const beganMs = nowMs();
  let success = {};
  const issue = async () => {
    const unconfirmed = await operate(bed, workload, operation);
    if (unconfirmed !== undefined) success = { succeededMs: nowMs(), unconfirmed };
  };
  try {
    await (isFaultFirst ? Promise.all([suffer(), issue()]) : issue().then(suffer));
    await workload.settle();
  } finally {
    bed.journal.record({ kind: 'operation', beganMs, operation, ...success });
  }
}

function saveEvidence({ plan, journal, nodes }: Testbed): string {
  mkdirSync(EVIDENCE, { recursive: true });
  const folder = mkdtempSync(join(EVIDENCE, `seed-${plan.seed}-`));
  for (const path of [journal.path, ...nodes.map(({ logPath }) => logPath)].filter(existsSync)) {
    copyFileSync(path, join(folder, basename(path)));
  }
  return folder;
}
