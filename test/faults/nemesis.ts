// Injects the faults of a plan.
import { readdirSync, readFileSync, rmSync, statfsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Task } from '../../src/protocol/docker/docker-api.ts';
import { killMember } from '../support/lab/faults.ts';
import { loseState, remove, restore } from './disasters.ts';
import { nowMs } from './history.ts';
import type { LabNode } from './lab-node.ts';
import { type Fault, STATEFUL } from './plan.ts';
import { NEVER } from './spans.ts';
import type { Testbed } from './testbed.ts';
import { Timeline } from './timeline.ts';

/** Times for which a slowly starting agent runs and stands still, in turn. */
const SLOW_RUN_MS = 20;
const SLOW_PAUSE_MS = 180;
/** Interval in which a faulty router loses its conntrack table. */
const FLUSH_INTERVAL_MS = 3_000;
/** Offsets that a faulty clock has in turn. */
const CLOCK_OFFSETS_SECONDS = [3_600, -3_600];
/** Ruleset of a client that gets no answers, but still finds its neighbors. */
const DEAF = `add table inet deaf
  add chain inet deaf input { type filter hook input priority 0; }
  add rule inet deaf input iif != lo meta l4proto { tcp, udp } drop`;
/** Routing rules of wg-quick for a full tunnel. */
const VPN_RULES = ['not fwmark 51820 table 51820', 'table main suppress_prefixlength 0'];

/** Injects a fault, and repairs it after `durationMs`. Resolves when the host is whole again. */
type Injection = (bed: Testbed, node: LabNode, durationMs: number) => Promise<void>;

const INJECTIONS: Readonly<Record<Fault['kind'], Injection>> = {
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
  partition: async ({ lab }, node, durationMs) => {
    lab.cut([node.host]);
    await delay(durationMs);
    lab.mend();
  },
  'cut-uplink': async ({ lab }, { host }, durationMs) => {
    lab.cut([host.router!]);
    await delay(durationMs);
    lab.mend();
  },
  'lost-conntrack': async ({ lab }, { host }, durationMs) => {
    for (const endMs = nowMs() + durationMs; nowMs() < endMs; await delay(FLUSH_INTERVAL_MS)) {
      await lab.exec(host.router!, ['conntrack', '--flush']);
    }
  },
  'lost-replies': async ({ lab, outside }, _, durationMs) => {
    await lab.exec(outside, ['nft', DEAF]);
    await delay(durationMs);
    await lab.exec(outside, ['nft', 'delete table inet deaf']);
  },
  'full-run-directory': async (_, { agent }, durationMs) => {
    const filler = join(agent.runDirectory, 'filler');
    const { blocks, bsize } = statfsSync(agent.runDirectory);
    await writeFile(filler, Buffer.alloc(blocks * bsize)).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOSPC') throw error;
    });
    await delay(durationMs);
    rmSync(filler);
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
  vpn: async ({ lab }, { host }, durationMs) => {
    const link = ['link add wg0 up type veth peer name wg1', 'link set wg1 up'];
    const rules = (verb: string) => VPN_RULES.map((rule) => `rule ${verb} ${rule}`);
    lab.ip([...link, 'route add default dev wg0 table 51820', ...rules('add')], host);
    await delay(durationMs);
    lab.ip([...rules('del'), 'link del wg0'], host);
  },
  'no-forwarding': async ({ lab }, { host }, durationMs) => {
    await lab.exec(host, ['sysctl', '-qw', 'net.ipv4.conf.eth0.forwarding=0']);
    await delay(durationMs);
    await lab.exec(host, ['sysctl', '-qw', 'net.ipv4.conf.eth0.forwarding=1']);
  },
};

function loseManager(_: Testbed, node: LabNode, durationMs: number): Promise<void> {
  killMember(node.agent);
  return keepAway(node, 'SIGKILL', durationMs);
}

/** Kills the tasks of a node that have clients, and waits until the leader knows of their end. */
async function crashServers(bed: Testbed, { name }: LabNode): Promise<void> {
  const timeline = new Timeline(bed.journal.read());
  const victims = timeline.tasks.filter(
    ({ node, service, endedMs }) => node === name && endedMs === NEVER && timeline.service(service),
  );
  for (const [task, pid] of serverPids(bed)) {
    if (!victims.some(({ id }) => id === task)) continue;
    bed.journal.record({ kind: 'crashed', task });
    process.kill(pid, 'SIGKILL');
  }
  await bed.until(`the tasks of ${name} have failed`, async () => {
    const tasks = await Promise.all(victims.map(({ id }) => bed.call<Task>('GET', `/tasks/${id}`)));
    return tasks.filter(({ Status }) => Status.State !== 'failed').map(({ ID }) => ID);
  });
}

/** Returns the task and the process of each server of this run, also of those in containers. */
function serverPids({ journal }: Testbed): [task: string, pid: number][] {
  return readdirSync('/proc').flatMap((pid): [string, number][] => {
    const read = (name: string) => readFileSync(`/proc/${pid}/${name}`, 'utf8').split('\0');
    try {
      if (read('cmdline')[1] !== journal.path) return [];
      const variable = read('environ').find((text) => text.startsWith('TASK='))!;
      return [[variable.slice('TASK='.length), Number(pid)]];
    } catch {
      return []; // The entry is no process, or the process has ended meanwhile.
    }
  });
}

async function keepAway(node: LabNode, signal: 'SIGTERM' | 'SIGKILL', durationMs: number) {
  await node.stop(signal);
  await delay(durationMs);
  await node.start();
}

/** Returns the host of a fault. One that can cause a second writer prefers the volume's node. */
async function victimOf(bed: Testbed, { kind, node }: Fault): Promise<string> {
  if (kind === 'lost-leader') return (await bed.leader()).name;
  if (kind !== 'hung-engine' && kind !== 'lost-state' && kind !== 'removal') return node;
  const home = new Timeline(bed.journal.read()).tasksOf(STATEFUL).at(-1)?.node ?? node;
  return kind === 'hung-engine' || !bed.node(home).plan.isManager ? home : node;
}

/** Injects a fault, repairs it, and records both times. */
export async function inject(bed: Testbed, planned: Fault): Promise<void> {
  const node = await victimOf(bed, planned);
  const beganMs = nowMs();
  try {
    await INJECTIONS[planned.kind](bed, bed.node(node), planned.durationMs);
  } finally {
    bed.journal.record({ kind: 'fault', beganMs, fault: { ...planned, node } });
  }
}
