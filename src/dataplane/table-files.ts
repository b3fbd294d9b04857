import {
  CONNECTION_CAPACITY,
  connectionFixedBytes,
  connectionTableBytes,
} from '../connections/connection-table.ts';
import { openSpare, type SpareStore } from '../io/linux/fd-store.ts';
import { TableFile } from '../io/linux/table-file.ts';
import { CLIENT_TABLE_BYTES, clientTableBytes } from '../routing-mesh/client-table.ts';
import { flowHeaderBytes, flowTableBytes } from '../routing-mesh/flow-table.ts';

/** Maximum number of flow table entries on a node, 128 bytes each. */
export const FLOW_CAPACITY = 262_144;

export type TableName = 'flows' | 'connections' | 'clients';

interface TableShape {
  /** Ending that the flow table's path gets. */
  readonly suffix: string;
  readonly bytes: number;
  /** Size of the start that is always in use. Other pages take memory only with entries. */
  readonly fixedBytes: number;
}

/** Tables that the packet threads share, and that outlive the agent. */
export const TABLE_FILES: Readonly<Record<TableName, TableShape>> = {
  flows: {
    suffix: '',
    bytes: flowTableBytes(FLOW_CAPACITY),
    fixedBytes: flowHeaderBytes(FLOW_CAPACITY),
  },
  connections: {
    suffix: '.connections',
    bytes: connectionTableBytes(CONNECTION_CAPACITY),
    fixedBytes: connectionFixedBytes(CONNECTION_CAPACITY),
  },
  clients: { suffix: '.clients', bytes: CLIENT_TABLE_BYTES, fixedBytes: clientTableBytes(0) },
};

/**
 * Maps the tables, once for all threads.
 *
 * @param store - Store that keeps a table for the next agent if the file system is full.
 * @throws {Error} if a file cannot be opened or mapped
 */
export function openTableFiles(flowFile: string, store?: SpareStore): Record<TableName, TableFile> {
  const open = (name: TableName): TableFile => {
    const { suffix, bytes, fixedBytes } = TABLE_FILES[name];
    const file = TableFile.open(flowFile + suffix, bytes, openSpare(store, name));
    file.reserve(0, fixedBytes);
    return file;
  };
  return { flows: open('flows'), connections: open('connections'), clients: open('clients') };
}
