import { mapFile } from '../io/linux/mapped-file.ts';
import { CLIENT_TABLE_BYTES, ClientTable } from '../routing-mesh/client-table.ts';

/** Size of the start of the file that every agent writes. Other pages take memory only in use. */
const RESERVED_BYTES = 4096;

/** Returns the path of the client table, which lies beside the flow table. */
export function clientFileOf(flowFile: string): string {
  return `${flowFile}.clients`;
}

/** Maps the client table for a packet thread. The first thread adopts or creates the table. */
export function openClientTable(flowFile: string, hashKey: Uint8Array): ClientTable {
  const memory = mapFile(clientFileOf(flowFile), CLIENT_TABLE_BYTES, RESERVED_BYTES);
  return new ClientTable(memory, hashKey);
}
