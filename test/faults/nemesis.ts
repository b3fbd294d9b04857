// Injects the faults of a plan.
import { setTimeout as delay } from 'node:timers/promises';
import type { Task } from '../../src/protocol/docker/docker-api.ts';
import type { Bed, BedNode } from './bed.ts';
import { loseState, remove, restore } from './disasters.ts';
import { nowMs } from './history.ts';
import { type Fault, STATEFUL } from './plan.ts';
import { NEVER } from './spans.ts';
import { Timeline } from './timeline.ts';

/** Times for which a slowly starting agent runs and stands still, in turn. */
const SLOW_RUN_MS = 20;
const SLOW_PAUSE_MS = 180;
/** Offsets that a faulty clock has in turn. */
const CLOCK_OFFSETS_SECONDS = [3_600, -3_600];

/** Injects a fault, and repairs it after `durationMs`. Resolves when the host is whole again. */
type Injection = (bed: Bed, node: BedNode, durationMs: number) => Promise<void>;

/** Faults that are the same on every kind of host. */
const INJECTIONS: Readonly<Partial<Record<Fault['kind'], Injection>>> = {
  sigterm: (_, node, durationMs) => keepAway(node, 'SIGTERM', durationMs),
  sigkill: (_, node, durationMs) => keepAway(node, 'SIGKILL', durationMs),
  sigstop: (_, node, durationMs) => node.pause(durationMs),
  'slow-start': async (_, node, durationMs) => {
    await node.stop('SIGTERM');
    const throttle = async () => {
      for (const endMs = nowMs() + durationMs; nowMs() < endMs; await delay(SLOW_RUN_MS)) {
        await node.pause(SLOW_PAUSE_MS);
      }
    };
    await Promise.all([node.start(), throttle()]);
  },
  'lost-leader': loseManager,
  'lost-quorum': loseManager,
  'task-crash': crashServers,
  partition: async (_, node, durationMs) => {
    node.setCut(true);
    await delay(durationMs);
    node.setCut(false);
  },
  'power-cut': async (_, node, durationMs) => {
    await node.cutPower();
    await delay(durationMs);
    await node.powerOn();
  },
  restore,
  'lost-state': loseState,
  removal: remove,
  'hung-engine': (_, node, durationMs) => node.pauseEngine(durationMs),
  'clock-step': async (_, node, durationMs) => {
    for (const seconds of CLOCK_OFFSETS_SECONDS) {
      node.setClock(seconds);
      await delay(durationMs / CLOCK_OFFSETS_SECONDS.length);
    }
    node.setClock(0);
  },
};

function loseManager(_: Bed, node: BedNode, durationMs: number): Promise<void> {
  node.killStore();
  return keepAway(node, 'SIGKILL', durationMs);
}

/** Kills the tasks of a node that have clients, and waits until the leader knows of their end. */
async function crashServers(bed: Bed, { name }: BedNode): Promise<void> {
  const timeline = new Timeline(bed.journal.read());
  const victims = timeline.tasks.filter(
    ({ node, service, endedMs }) => node === name && endedMs === NEVER && timeline.service(service),
  );
  for (const [task, kill] of bed.programs.servers()) {
    if (!victims.some(({ id }) => id === task)) continue;
    bed.journal.record({ kind: 'crashed', task });
    kill();
  }
  await bed.until(`the tasks of ${name} have failed`, async () => {
    const tasks = await Promise.all(victims.map(({ id }) => bed.call<Task>('GET', `/tasks/${id}`)));
    return tasks.filter(({ Status }) => Status.State !== 'failed').map(({ ID }) => ID);
  });
}

async function keepAway(node: BedNode, signal: 'SIGTERM' | 'SIGKILL', durationMs: number) {
  await node.stop(signal);
  await delay(durationMs);
  await node.start();
}

/** Returns the host of a fault. One that can cause a second writer prefers the volume's node. */
async function victimOf(bed: Bed, { kind, node }: Fault): Promise<string> {
  if (kind === 'lost-leader') return (await bed.leader()).name;
  if (kind !== 'hung-engine' && kind !== 'lost-state' && kind !== 'removal') return node;
  const home = new Timeline(bed.journal.read()).tasksOf(STATEFUL).at(-1)?.node ?? node;
  return kind === 'hung-engine' || !bed.node(home).plan.isManager ? home : node;
}

/** Injects a fault, repairs it, and records both times. */
export async function inject(bed: Bed, planned: Fault): Promise<void> {
  const node = await victimOf(bed, planned);
  const beganMs = nowMs();
  try {
    await (INJECTIONS[planned.kind]?.(bed, bed.node(node), planned.durationMs) ??
      bed.disturb({ ...planned, node }));
  } finally {
    bed.journal.record({ kind: 'fault', beganMs, fault: { ...planned, node } });
  }
}
