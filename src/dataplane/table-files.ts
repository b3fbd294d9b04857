import {
  existsSync,
  ftruncateSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { TCP_ACK, TCP_FIN, TCP_RST } from '../core/net/packet.ts';
import { type FdStore, openSpare, type SpareStore } from '../io/linux/fd-store.ts';
import { close } from '../io/linux/ffi.ts';
import { TableFile } from '../io/linux/table-file.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { CLIENT_TABLE_BYTES, clientTableBytes } from '../routing-mesh/client-table.ts';
import {
  CLOSED_AT,
  ENTRY_PAIR,
  LAST_SEEN,
  STATUS,
} from '../routing-mesh/connections/connection-records.ts';
import { isExpendable, isLive, nextStatus } from '../routing-mesh/connections/connection-status.ts';
import {
  CLIENT_SIDE,
  ConnectionTable,
  connectionFixedBytes,
  connectionTableBytes,
  SERVER_SIDE,
  saveClockOrigin,
  savedClockOriginMs,
} from '../routing-mesh/connections/connection-table.ts';
import { TableClock } from '../routing-mesh/connections/table-clock.ts';
import { monotonicMs } from './capture/capture-memory.ts';
import { LAYOUT } from './fast-path/bpf/bytecode.ts';
import { type EntryTable, NO_PAIR } from './fast-path/bpf/entry-table.ts';
import { EntryMaps } from './fast-path/entry-maps.ts';
import {
  exportFlows,
  importConnections,
  importFlows,
  usedFlowCapacity,
} from './release-0.2.0-tables.ts';

/** Tables that the packet threads share, and that outlive the agent. */
export type TableName = 'connections' | 'clients';

export interface TableFiles
  extends Readonly<Record<TableName, Pick<TableFile, 'place' | 'memory'>>> {
  /** Clock of all times in the tables. It continues that of the previous agent. */
  readonly clock: TableClock;
  /** Saves the clock for the next agent, once the first thread has initialized the table. */
  saveClock(): void;
  /**
   * Closes the files, after all threads have stopped. An agent that took over from an earlier
   * release leaves a table in that release's format, for a rollback.
   */
  close(): void;
}

export interface TableFileOptions {
  /** Start of the files' paths. Use a tmpfs, so that they survive a restart but not a reboot. */
  readonly flowFile: string;
  /** Number of slots of the connection table. */
  readonly capacity: number;
  readonly hashKey: Uint8Array;
  /** Store that has the fast path's entries, and keeps a table if the file system is full. */
  readonly fdStore?: (SpareStore & Pick<FdStore, 'offers' | 'drop'>) | undefined;
  /** Entries that the previous agent has left, and that no packet thread will take over. */
  readonly abandonedEntries?: EntryTable | undefined;
  /** Called with the number of open connections for which a smaller table had no room. */
  readonly onConnectionsLost?: (count: number) => void;
}

/** File of a table. That of an earlier release has the size 0. */
export type TableOptions = Omit<TableFileOptions, 'flowFile' | 'fdStore'>;

/** Resources of a data plane that its control thread opens and closes. */
export interface TablesIo {
  openTables(options: TableOptions): TableFiles;
  closeSocket(fd: number): void;
}

export function systemTables(flowFile: string, fdStore?: TableFileOptions['fdStore']): TablesIo {
  return {
    openTables: (options) => openTableFiles({ ...options, flowFile, fdStore }),
    closeSocket: close,
  };
}

interface ListedFile {
  readonly path: string;
  /** Full size of the table. */
  readonly bytes: number;
  /** Number of slots of a connection table of this release, or 0. */
  readonly capacity: number;
}

export function listTableFiles(flowFile: string): ListedFile[] {
  const [directory, stem] = [dirname(flowFile), basename(flowFile)];
  return readdirSync(directory).flatMap((name) => {
    const match = /^(?:\.([1-9]\d{1,6})|\.clients|\.connections)?$/.exec(name.slice(stem.length));
    const capacity = Number(match?.[1] ?? 0);
    if (!name.startsWith(stem) || match === null || capacity % 32 !== 0) return [];
    const others = name.endsWith('.clients') ? CLIENT_TABLE_BYTES : 0;
    const bytes = capacity > 0 ? connectionTableBytes(capacity) : others;
    return { path: join(directory, name), bytes, capacity };
  });
}

/**
 * Maps the tables, once for all threads. Takes over the connections of a table of another size or
 * an earlier release, whose file it then deletes.
 *
 * @throws {Error} if a file cannot be opened or mapped
 */
export function openTableFiles(options: TableFileOptions): TableFiles {
  const { flowFile, capacity, hashKey, fdStore, abandonedEntries } = options;
  const flows = viewOf(flowFile);
  const flowCapacity = usedFlowCapacity(flows);
  // An earlier release ran last, so any table of this one predates a rollback.
  if (flowCapacity > 0) {
    for (const file of listTableFiles(flowFile)) if (file.capacity > 0) rmSync(file.path);
  }
  const clients = open(options, 'clients', CLIENT_TABLE_BYTES, clientTableBytes(0));
  const connections = openConnections(options);
  const originMs = clockOriginMs(options, connections);
  const clock = new TableClock(SYSTEM_CLOCK, originMs - SYSTEM_CLOCK.nowMs() + monotonicMs());
  const saveClock = (): void => saveClockOrigin(connections.memory, originMs);
  const attach = (): ConnectionTable => {
    const table = new ConnectionTable({ ...options, ...connections });
    table.setTime(clock.nowMs());
    saveClock();
    return table;
  };
  if (abandonedEntries) drainEntries(abandonedEntries, attach());
  else if (fdStore) EntryMaps.takeLast(fdStore, capacity, (last) => drainEntries(last, attach()));
  const earlier = listTableFiles(flowFile).filter(
    (file) => !file.path.endsWith('.clients') && file.capacity !== capacity,
  );
  if (earlier.length > 0) {
    const table = attach();
    for (const { capacity } of earlier)
      if (capacity > 0) importTable({ ...options, capacity }, table);
    importConnections(viewOf(`${flowFile}.connections`), table);
    importFlows(flows, table);
    // `flows` goes first: while it exists, the next agent starts the conversion anew.
    for (const path of [flowFile, ...earlier.map(({ path }) => path)])
      rmSync(path, { force: true });
  }
  const close = (): void => {
    try {
      if (flowCapacity > 0) writeFileSync(flowFile, exportFlows(attach(), flowCapacity, hashKey));
    } catch {
      rmSync(flowFile, { force: true }); // The file system is full, which must not fail the stop.
    }
    connections.close();
    clients.close();
  };
  return { connections, clients, clock, saveClock, close };
}

/** Returns the origin that a table of any size has saved, or else the wall-clock time of the boot. */
function clockOriginMs(options: TableFileOptions, connections: TableFile): number {
  let originMs = savedClockOriginMs(connections.memory, monotonicMs());
  for (const { capacity } of listTableFiles(options.flowFile)) {
    if (capacity === 0 || capacity === options.capacity) continue;
    const other = openConnections({ ...options, capacity });
    originMs ??= savedClockOriginMs(other.memory, monotonicMs());
    other.close();
  }
  return originMs ?? Math.round(SYSTEM_CLOCK.epochMs() - monotonicMs());
}

/** Reads a file. One that does not exist is empty. */
function viewOf(path: string): DataView {
  const bytes = existsSync(path) ? readFileSync(path) : new Uint8Array();
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

function open(at: TableFileOptions, suffix: string, bytes: number, fixedBytes: number): TableFile {
  const file = TableFile.open(`${at.flowFile}.${suffix}`, bytes, openSpare(at.fdStore, suffix));
  file.reserve(0, fixedBytes); // Other pages take memory only with records.
  return file;
}

function openConnections(options: TableFileOptions): TableFile {
  const { capacity } = options;
  const fixedBytes = connectionFixedBytes(capacity);
  return open(options, `${capacity}`, connectionTableBytes(capacity), fixedBytes);
}

/** Empties a table of another size into `table`, which gets the open connections first. */
function importTable(options: TableFileOptions, table: ConnectionTable): void {
  const file = openConnections(options);
  const other = new ConnectionTable({ ...options, ...file });
  const { fdStore, capacity } = options;
  if (fdStore) EntryMaps.takeLast(fdStore, capacity, (entries) => drainEntries(entries, other));
  table.served ||= other.served;
  let lost = 0;
  for (const slot of other.slotsPreferring((status) => !isExpendable(status))) {
    const isImported = table.import(other.records, slot);
    if (!isImported && !isExpendable(other.records.get(slot, STATUS))) lost += 1;
  }
  if (lost > 0) options.onConnectionsLost?.(lost);
  ftruncateSync(file.place.spareFd, 0);
  file.close();
}

/** Removes all entries, and applies the traffic, FINs and resets that they forwarded while no agent ran. */
function drainEntries(entries: EntryTable, table: ConnectionTable): void {
  const counts = { packets: 0, bytes: 0 };
  for (let pair = entries.pairAfter(0); pair !== NO_PAIR; pair = entries.pairAfter(pair)) {
    const slot = entries.ownerOf(pair);
    for (const side of [CLIENT_SIDE, SERVER_SIDE]) {
      entries.remove(pair * 2 + side);
      if (!table.isUsed(slot) || table.records.get(slot, ENTRY_PAIR) !== pair) continue;
      entries.takeCounts(pair * 2 + side, counts);
      table.records.count(slot, side === CLIENT_SIDE, counts.packets, counts.bytes);
      const notes = entries.notes(pair * 2 + side);
      const flags = (notes & LAYOUT.noteFin ? TCP_FIN : 0) | (notes & LAYOUT.noteRst ? TCP_RST : 0);
      const status = table.records.get(slot, STATUS);
      if (flags === 0 || !isLive(status)) continue;
      table.records.set(slot, CLOSED_AT, table.records.get(slot, LAST_SEEN));
      table.setStatus(slot, nextStatus(status, flags | TCP_ACK, side === CLIENT_SIDE));
    }
  }
  entries.clear();
}
