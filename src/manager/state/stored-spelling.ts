/**
 * Spelling of the health check field in service and task records. The Docker API spells the field
 * `Healthcheck`. Format 1 of the cluster store spells it `HealthCheck`, and managers of every
 * version must find it there.
 */

import type { Json } from '../../core/store.ts';
import type { TableName } from './record-keys.ts';

const API_NAME = 'Healthcheck';
const STORED_NAME = 'HealthCheck';

/** Paths of the container specs in the records of each table. */
const CONTAINER_SPECS: Readonly<Partial<Record<TableName, readonly (readonly string[])[]>>> = {
  services: [
    ['spec', 'TaskTemplate', 'ContainerSpec'],
    ['previous', 'spec', 'TaskTemplate', 'ContainerSpec'],
  ],
  tasks: [['spec', 'ContainerSpec']],
};

/** Returns a record from the cluster store with the Docker API's spelling. */
export function withApiSpelling(table: TableName | undefined, record: Json): Json {
  return pathsOf(table).reduce((at, path) => renamed(at, path, STORED_NAME, API_NAME), record);
}

/** Returns a record with the spelling of the cluster store. */
export function withStoredSpelling(table: TableName | undefined, record: Json): Json {
  return pathsOf(table).reduce((at, path) => renamed(at, path, API_NAME, STORED_NAME), record);
}

function pathsOf(table: TableName | undefined): readonly (readonly string[])[] {
  return (table && CONTAINER_SPECS[table]) ?? [];
}

/** Renames a field of the object at `path`. Returns `value` itself if the field is absent. */
function renamed(value: Json, path: readonly string[], from: string, to: string): Json {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  const fields = value as { readonly [name: string]: Json };
  const [name = from, ...rest] = path;
  const inner = fields[name];
  if (inner === undefined) return value;
  if (path.length === 0) {
    return Object.fromEntries(
      Object.entries(fields).map(([key, item]) => [key === from ? to : key, item]),
    );
  }
  const changed = renamed(inner, rest, from, to);
  return changed === inner ? value : { ...fields, [name]: changed };
}
