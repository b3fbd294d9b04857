import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SILENT_LOG } from '../src/core/capabilities.ts';
import { parseIpv4 } from '../src/core/net/address.ts';
import type { DataPlaneCommand } from '../src/dataplane/commands.ts';
import { DataPlane } from '../src/dataplane/data-plane.ts';
import { Peers } from '../src/dataplane/peers.ts';
import { Switch } from '../src/dataplane/switch.ts';
import { systemTables } from '../src/dataplane/table-files.ts';
import { type TableCommand, Tables } from '../src/dataplane/tables.ts';
import { collectGarbage } from '../src/io/idle-gc.ts';
import { openSharedPort } from '../src/io/linux/shared-port.ts';
import { SYSTEM_RANDOM } from '../src/io/system.ts';
import { DesiredTables } from '../src/node/forwarding/desired-tables.ts';
import { TableSync } from '../src/node/forwarding/node-tables.ts';
import {
  EndpointIndex,
  type PlacedVtep,
  type VisibleEntry,
} from '../src/node/gossip/endpoint-index.ts';
import { connectionTableBytes } from '../src/routing-mesh/connections/connection-table.ts';
import { Mesh } from '../src/routing-mesh/mesh.ts';
import { makePacketMemory } from '../test/dataplane/frames.ts';
import { secureSessions } from '../test/dataplane/secure.ts';
import { placedEndpoints, vtepRecords } from '../test/node/oracles/gossip-view.ts';
import {
  desiredTables,
  type DesiredTables as SlowTables,
  tableChanges,
} from '../test/node/oracles/tables.ts';
import { type BenchOptions, type Row, row } from './rows.ts';
import { entriesOf, firstChanges, networks, oneChange, SIZE, services } from './table-load.ts';

/**
 * Number of measured incremental changes. Full rebuilds are much slower, so the benchmark runs only
 * {@link REBUILDS} of them.
 */
const CHANGES = 1_000;
const REBUILDS = 5;
/**
 * Step between changed endpoints. The step is coprime to the endpoint count, so the changes spread
 * over all networks.
 */
const STRIDE = 7_919;

/** Rows of the forwarding table benchmark, in output order. */
const ROWS = [
  'fill-seconds',
  'fill-batch-max',
  'change-cpu-p50',
  'change-cpu-p99',
  'change-applied-p50',
  'change-applied-p99',
  'control-heap',
  'packet-heap',
] as const;
const PEER = 'rebuild';

/** Lists the rows of the forwarding table benchmark, in output order. */
export function tableRows(): string[] {
  return [...ROWS];
}

/** Lists the baselines that the forwarding table benchmark compares with. */
export function tablePeers(): string[] {
  return [PEER];
}

/**
 * Measures forwarding tables with 100,000 endpoints, 100 networks, 1,000 services and 200 nodes.
 *
 * The rows report how long a real packet thread takes to load the tables and to apply one change.
 * They also report the control thread's CPU time and the memory of both threads. The baseline
 * rebuilds all tables for each change. The benchmark sends no packets.
 */
export async function* benchTables({ only }: BenchOptions): AsyncGenerator<Row> {
  const rows = [...(await measure())];
  for (const one of rows) if (only?.includes(one.name) ?? true) yield one;
}

async function measure(): Promise<Row[]> {
  const changes = firstChanges();
  const ours = await onDataPlane((plane) => measureChanges(plane, () => changes));
  const entries = entriesOf(changes);
  const peer = await onDataPlane((plane) => measureRebuilds(plane, entries));
  const packetHeap = packetThreadMegabytes();
  const pair = (name: (typeof ROWS)[number], unit: string, mine: number, its: number): Row =>
    row(name, unit, [mine], PEER, [its]);
  return [
    pair('fill-seconds', 's', ours.fillMs / 1_000, peer.fillMs / 1_000),
    pair('fill-batch-max', 'ms', ours.batchMaxMs, peer.batchMaxMs),
    pair('change-cpu-p50', 'ms', at(ours.cpuMs, 0.5), at(peer.cpuMs, 0.5)),
    pair('change-cpu-p99', 'ms', at(ours.cpuMs, 0.99), at(peer.cpuMs, 0.99)),
    pair('change-applied-p50', 'ms', at(ours.appliedMs, 0.5), at(peer.appliedMs, 0.5)),
    pair('change-applied-p99', 'ms', at(ours.appliedMs, 0.99), at(peer.appliedMs, 0.99)),
    pair('control-heap', 'MB', ours.heapMegabytes, peer.heapMegabytes),
    row('packet-heap', 'MB', [packetHeap], 'control-heap', [ours.heapMegabytes]),
  ];
}

interface Figures {
  readonly fillMs: number;
  /**
   * Longest time that one batch of table updates kept the packet thread from forwarding packets.
   */
  readonly batchMaxMs: number;
  /** CPU time of the control thread for each change. */
  readonly cpuMs: readonly number[];
  /** Delay from each change until the packet thread has applied the change. */
  readonly appliedMs: readonly number[];
  readonly heapMegabytes: number;
}

/**
 * Data plane with one packet thread. The wrapper records the duration of the slowest `apply` call.
 */
interface Plane {
  readonly isServing: true;
  readonly apply: (commands: readonly DataPlaneCommand[]) => Promise<void>;
  readonly notify: (commands: readonly DataPlaneCommand[]) => void;
  readonly longestMs: () => number;
}

async function onDataPlane(measured: (plane: Plane) => Promise<Figures>): Promise<Figures> {
  const directory = mkdtempSync(join(tmpdir(), 'weft-bench-'));
  const vtepAddress = parseIpv4('127.0.0.1');
  const dataPlane = await DataPlane.start(SYSTEM_RANDOM, {
    vtepAddress,
    sockets: openSharedPort(vtepAddress, 0, 1),
    linkMtuBytes: 1_500,
    io: systemTables(join(directory, 'flows')),
    onPortGone: () => {},
    onPath: () => {},
    onSecureEvent: () => {},
    onFailure: (error) => {
      throw error;
    },
  });
  let longestMs = 0;
  const apply = async (commands: readonly DataPlaneCommand[]): Promise<void> => {
    const startMs = performance.now();
    await dataPlane.apply(commands);
    longestMs = Math.max(longestMs, performance.now() - startMs);
  };
  try {
    const notify: Plane['notify'] = (commands) => dataPlane.notify(commands);
    return await measured({ isServing: true, apply, notify, longestMs: () => longestMs });
  } finally {
    await dataPlane.close();
    rmSync(directory, { recursive: true });
  }
}

/** Measures incremental table updates, which is the method that the agent uses. */
async function measureChanges(
  plane: Plane,
  first: () => ReturnType<typeof firstChanges>,
): Promise<Figures> {
  const before = heapMegabytes();
  const view = new EndpointIndex('self');
  const desired = new DesiredTables(view, placed);
  const sync = new TableSync(plane, SILENT_LOG, () => desired.changes());
  const startMs = performance.now();
  desired.define({ networks: networks(), services: services(), taskPorts: [] });
  for (const change of first()) view.change(change);
  await sync.sync();
  const fillMs = performance.now() - startMs;
  const batchMaxMs = plane.longestMs();
  const heap = heapMegabytes() - before;
  const figures = await timed(CHANGES, async (index, isBack) => {
    view.change(oneChange(index, isBack ? 'active' : 'draining'));
    await sync.sync();
  });
  return { fillMs, batchMaxMs, heapMegabytes: heap, ...figures };
}

/** Measures the baseline, which rebuilds all tables from all entries for each change. */
async function measureRebuilds(plane: Plane, entries: readonly VisibleEntry[]): Promise<Figures> {
  const before = heapMegabytes();
  const visible = new Map(entries.map((entry) => [`${entry.node} ${entry.key}`, entry]));
  const held = heapMegabytes() - before; // Excluded, because gossip holds these entries anyway.
  const definitions = { networks: networks(), services: services() };
  let applied: SlowTables = new Map();
  const rebuild = async (): Promise<void> => {
    const all = [...visible.values()];
    const endpoints = placedEndpoints(all, 'self', new Set());
    const wanted = desiredTables({
      ...definitions,
      endpoints,
      vteps: placed(vtepRecords(all, 'self')),
    });
    await plane.apply(tableChanges(applied, wanted));
    applied = wanted;
  };
  const startMs = performance.now();
  await rebuild();
  const fillMs = performance.now() - startMs;
  const batchMaxMs = plane.longestMs();
  const heap = heapMegabytes() - before - held;
  const figures = await timed(REBUILDS, async (index, isBack) => {
    const [entry] = entriesOf([oneChange(index, isBack ? 'active' : 'draining')]);
    if (entry !== undefined) visible.set(`${entry.node} ${entry.key}`, entry);
    await rebuild();
  });
  return { fillMs, batchMaxMs, heapMegabytes: heap, ...figures };
}

/** Times `count` changes. Each pair of changes alters one endpoint and then reverts it. */
async function timed(
  count: number,
  change: (index: number, isBack: boolean) => Promise<void>,
): Promise<Pick<Figures, 'cpuMs' | 'appliedMs'>> {
  const cpuMs: number[] = [];
  const appliedMs: number[] = [];
  for (let turn = 0; turn < count; turn += 1) {
    const index = (Math.floor(turn / 2) * STRIDE) % SIZE.endpoints;
    const startMs = performance.now();
    const cpu = threadCpuMs();
    await change(index, turn % 2 === 1);
    cpuMs.push(threadCpuMs() - cpu);
    appliedMs.push(performance.now() - startMs);
  }
  return { cpuMs, appliedMs };
}

/**
 * Estimates the heap size of a packet thread's tables by building the same tables on the current
 * thread.
 */
function packetThreadMegabytes(): number {
  const memory = new Uint8Array(connectionTableBytes(64));
  const mesh = new Mesh({ memory, capacity: 64, hashKey: new Uint8Array(8) });
  const peers = new Peers();
  const vswitch = new Switch({
    view: new DataView(new ArrayBuffer(2_048)),
    mesh,
    peers,
    scratch: 34,
  });
  const { arena, counters, hooks } = makePacketMemory();
  const tables = new Tables({
    vswitch,
    mesh,
    peers,
    secure: secureSessions(arena, counters, peers),
    hooks,
    listener: { added: () => {}, removed: () => {} },
    probes: { send: () => {} },
    place: { index: 0, count: 1 },
    underlay: { segmentation: true, gro: true },
  });
  const before = heapMegabytes();
  fill(tables);
  const after = heapMegabytes();
  if (tables.status().endpoints !== SIZE.endpoints) throw new Error('the tables were not filled');
  return after - before;
}

/**
 * Fills the tables and keeps no reference to intermediate data. Clones each command, as a message
 * between threads would.
 */
function fill(tables: Tables): void {
  const view = new EndpointIndex('self');
  const desired = new DesiredTables(view, placed);
  desired.define({ networks: networks(), services: services(), taskPorts: [] });
  for (const change of firstChanges()) view.change(change);
  for (const command of desired.changes()) tables.apply(structuredClone(command) as TableCommand);
}

function placed(vteps: readonly PlacedVtep[]): (PlacedVtep & { slot: number })[] {
  return vteps.map((vtep, index) => ({ ...vtep, slot: index + 1 }));
}

function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

function heapMegabytes(): number {
  collectGarbage();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return (heapUsed + arrayBuffers) / 1e6;
}

/** Returns the nearest-rank quantile of the values. `share` ranges from 0 to 1. */
function at(values: readonly number[], share: number): number {
  const sorted = values.toSorted((a, b) => a - b);
  return sorted[Math.max(0, Math.ceil(sorted.length * share) - 1)] ?? Number.NaN;
}
