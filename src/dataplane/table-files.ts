import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { STATUS } from '../connections/connection-entries.ts';
import { isExpendable } from '../connections/connection-status.ts';
import {
  ConnectionTable,
  connectionFixedBytes,
  connectionTableBytes,
  HASH_KEY_BYTES,
  NO_CONNECTION,
} from '../connections/connection-table.ts';
import { openSpare, type SpareStore } from '../io/linux/fd-store.ts';
import { TableFile } from '../io/linux/table-file.ts';
import { CLIENT_TABLE_BYTES, clientTableBytes } from '../routing-mesh/client-table.ts';
import { importConnections, importFlows } from './release-da68d879-tables.ts';

/** Tables that the packet threads share, and that outlive the agent. */
export type TableName = 'connections' | 'clients';

export interface TableFileOptions {
  /** Start of the files' paths. Use a tmpfs, so that they survive a restart but not a reboot. */
  readonly flowFile: string;
  /** Number of slots of the connection table. */
  readonly capacity: number;
  readonly hashKey: Uint8Array;
  /** Store that keeps a table for the next agent if the file system is full. */
  readonly fdStore?: SpareStore | undefined;
}

/** Lists the files of the tables, with their full sizes. Those of earlier releases have the size 0. */
export function listTableFiles(
  flowFile: string,
): { readonly path: string; readonly bytes: number }[] {
  const directory = dirname(flowFile);
  return readdirSync(directory).flatMap((name) => {
    const path = join(directory, name);
    const suffix = name.slice(basename(flowFile).length);
    if (!name.startsWith(basename(flowFile)) || !/^(\.(\d+|clients|connections))?$/.test(suffix))
      return [];
    const capacity = Number(suffix.slice(1));
    if (capacity > 0) return { path, bytes: connectionTableBytes(capacity) };
    return { path, bytes: suffix === '.clients' ? CLIENT_TABLE_BYTES : 0 };
  });
}

/**
 * Maps the tables, once for all threads. Takes over the connections of a table of another size or
 * an earlier release, whose file it then deletes.
 *
 * @throws {Error} if a file cannot be opened or mapped
 */
export function openTableFiles(options: TableFileOptions): Record<TableName, TableFile> {
  const { flowFile, capacity, fdStore } = options;
  const open = (suffix: string, bytes: number, fixedBytes: number): TableFile => {
    const file = TableFile.open(`${flowFile}.${suffix}`, bytes, openSpare(fdStore, suffix));
    file.reserve(0, fixedBytes); // Other pages take memory only with entries.
    return file;
  };
  const clients = open('clients', CLIENT_TABLE_BYTES, clientTableBytes(0));
  const connections = open(
    `${capacity}`,
    connectionTableBytes(capacity),
    connectionFixedBytes(capacity),
  );
  // `flows` sorts behind `flows.connections`, whose records it completes.
  const earlier = listTableFiles(flowFile)
    .map(({ path }) => path)
    .filter((path) => !path.endsWith('.clients') && !path.endsWith(`.${capacity}`))
    .sort()
    .reverse();
  if (earlier.length > 0) {
    const table = new ConnectionTable({ ...options, ...connections });
    table.setTime(Date.now());
    for (const path of earlier) importFile(path, table);
    for (const path of earlier) rmSync(path);
  }
  return { connections, clients };
}

function importFile(path: string, table: ConnectionTable): void {
  const memory = new Uint8Array(readFileSync(path));
  const capacity = Number(/\.(\d+)$/.exec(path)?.[1] ?? 0);
  if (capacity === 0) {
    (path.endsWith('.connections') ? importConnections : importFlows)(
      new DataView(memory.buffer),
      table,
    );
    return;
  }
  if (capacity % 32 !== 0 || memory.length !== connectionTableBytes(capacity)) return;
  const other = new ConnectionTable({ memory, capacity, hashKey: new Uint8Array(HASH_KEY_BYTES) });
  table.served = other.served;
  // A smaller table gets the open connections first.
  for (const wanted of [false, true]) {
    for (let slot = other.usedAfter(0); slot !== NO_CONNECTION; slot = other.usedAfter(slot)) {
      if (isExpendable(other.entries.get(slot, STATUS)) === wanted)
        table.import(other.entries, slot);
    }
  }
}
