// Conversions that keep the stored records readable for managers of release 0.1.0, which may lead
// during an upgrade. Release 0.2.0 stores the same form.

import type { Json } from '../../core/store.ts';
import type { TableName } from './record-keys.ts';

const API_NAME = 'Healthcheck';
/** Spelling of the health check field in format 1 of service and task records. */
const STORED_NAME = 'HealthCheck';

/** Paths of the container specs in the records of each table. */
const CONTAINER_SPECS: Readonly<Partial<Record<TableName, readonly (readonly string[])[]>>> = {
  services: [
    ['spec', 'TaskTemplate', 'ContainerSpec'],
    ['previous', 'spec', 'TaskTemplate', 'ContainerSpec'],
  ],
  tasks: [['spec', 'ContainerSpec']],
};

export function fromStored(table: TableName | undefined, stored: Json): Json {
  const record = table === 'services' ? withRevealedPorts(stored) : stored;
  return pathsOf(table).reduce((at, path) => renamed(at, path, STORED_NAME, API_NAME), record);
}

export function toStored(table: TableName | undefined, given: Json): Json {
  const record = table === 'services' ? withHiddenPorts(given) : given;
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

type Port = { readonly PublishMode?: string };

/** Fields of a stored service that describe its published ports. */
type StoredPorts = {
  readonly spec: { readonly EndpointSpec?: { readonly Ports?: readonly Port[] } };
  readonly addresses?: Json;
  readonly ports: readonly Port[];
  readonly portsWithFloating?: readonly Port[];
};

const isHostPort = ({ PublishMode }: Port): boolean => PublishMode === 'host';

/**
 * Hides the ingress ports of a service with floating addresses from older managers. An older leader
 * would publish those ports on every node, where another service may have the same numbers.
 */
function withHiddenPorts(record: Json): Json {
  const service = record as StoredPorts;
  if (service.addresses === undefined) return record;
  return { ...service, ports: service.ports.filter(isHostPort), portsWithFloating: service.ports };
}

/** Reverses {@link withHiddenPorts}, unless an older leader has resolved the ports again since. */
function withRevealedPorts(record: Json): Json {
  const stored = record as StoredPorts;
  if (stored.portsWithFloating === undefined) return record;
  const { portsWithFloating, ...service } = stored;
  const isComplete = service.ports.length === (service.spec.EndpointSpec?.Ports?.length ?? 0);
  return isComplete ? service : { ...service, ports: portsWithFloating };
}
