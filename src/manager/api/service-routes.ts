import type { Context, Hono } from 'hono';
import { NAMESPACE_LABEL } from '../../protocol/docker/namespace.ts';
import { serviceSpecSchema } from '../../protocol/docker/service-schema.ts';
import {
  isIngressPort,
  modeOf,
  type PortConfig,
  type PortName,
  type ServiceSpec,
} from '../../protocol/docker/service-spec.ts';
import { malformed } from '../../protocol/http/manager-error.ts';
import { parseFilters, passes, passesSwarmLabels } from '../../protocol/http/query-filters.ts';
import { parseDockerBody } from '../../protocol/http/request-body.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { discoveredCounts, refuseIfDiscovered } from '../objects/discovered-rules.ts';
import { nodePorts, wantsOwnAddresses } from '../objects/floating-index.ts';
import { AUTOMATIC_PORT_MAX, AUTOMATIC_PORT_MIN, portName } from '../objects/port-allocation.ts';
import type { RegistryAuthChange } from '../objects/registry-auths.ts';
import { firstVersionOf, replicaWarnings } from '../objects/scaled-replicas.ts';
import { emptyListWarnings } from '../objects/service-access.ts';
import {
  createService,
  deleteService,
  revertService,
  type ServiceContext,
  updateService,
} from '../objects/services.ts';
import { refuseHeldPorts } from '../spec/migration-rules.ts';
import { newDriverOptions, serviceLabelWarnings } from '../spec/unknown-names.ts';
import { hasRuntime } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { findService } from '../state/lookup.ts';
import { recordKey } from '../state/record-keys.ts';
import type { ServiceRecord } from '../state/records.ts';
import type { ApiContext } from './api-context.ts';
import { JsonCache } from './json-cache.ts';
import { listResponse } from './listings.ts';
import { logsResponse } from './log-requests.ts';
import { checkVersion, isFlagSet } from './request-query.ts';
import { serviceObject, serviceStatus } from './service-object.ts';
import { isBefore } from './version-routing.ts';

const FILTERS = ['id', 'label', 'mode', 'name', 'runtime'];
/** Value of Docker's `runtime` filter that matches every weft service. */
const CONTAINER_RUNTIME = 'container';

/** Minimum API version that has `TaskTemplate.Networks`. */
const TASK_NETWORKS_SINCE = '1.25';

const AUTH_HEADER = 'X-Registry-Auth';
/** Maximum length of the `X-Registry-Auth` header, far above the size of any registry token. */
const AUTH_LENGTH_MAX = 32_768;
/** Standard or URL-safe base64 (RFC 4648 section 5). The docker CLI sends the latter. */
const BASE64 = /^[A-Za-z0-9_+/-]+={0,2}$/;

/** Ports that a service cannot publish because a process on this host uses them. */
interface HeldPorts {
  readonly requested: readonly { readonly port: number; readonly holder: string }[];
  /** Ports that the automatic allocation must skip. */
  readonly automatic: ReadonlySet<PortName>;
}

export function serviceRoutes(app: Hono, context: ApiContext): void {
  const { state, writer } = context;
  const texts = new JsonCache<ServiceRecord>(serviceObject);
  const oldTexts = new JsonCache<ServiceRecord>((source, service) =>
    serviceObject(source, service, { withSpecNetworks: true }),
  );

  app.get('/services', (c) => {
    const services = selectServices(state.all('services'), c.req.query('filters'));
    const withSpecNetworks = isBefore(c.req.path, TASK_NETWORKS_SINCE);
    const { textOf } = withSpecNetworks ? oldTexts : texts;
    if (!isFlagSet(c.req.query('status'))) return listResponse(c, context, services, textOf);
    const counts = discoveredCounts(state);
    const counted = services.map((service) => ({
      service,
      status: serviceStatus(state, service, counts.get(service.spec.Name ?? '')),
    }));
    return listResponse(c, context, counted, (source, { service, status }) =>
      JSON.stringify(serviceObject(source, service, { status, withSpecNetworks })),
    );
  });

  app.get('/services/:id', (c) => {
    const withDefaults = isFlagSet(c.req.query('insertDefaults'));
    const withSpecNetworks = isBefore(c.req.path, TASK_NETWORKS_SINCE);
    const service = findService(state, c.req.param('id'));
    return c.json(serviceObject(state, service, { withDefaults, withSpecNetworks }));
  });

  app.post('/services/create', async (c) => {
    const spec = parseDockerBody(serviceSpecSchema, await c.req.text(), context.log);
    const registryAuth = readRegistryAuth(c.req.header('x-registry-auth'));
    const serviceContext = { ...(await contextFor(context, spec, undefined)), registryAuth };
    const service = await writer.write((draft) => createService(draft, spec, serviceContext));
    const Warnings = [...emptyListWarnings(spec), ...warningsOf(context, service)];
    return c.json({ ID: service.id, Warnings }, 201);
  });

  app.post('/services/:id/update', (c) => handleUpdate(c, context));

  app.delete('/services/:id', async (c) => {
    await writer.write((draft) => {
      const service = findService(draft, c.req.param('id'));
      refuseIfDiscovered(draft, service);
      deleteService(draft, service, context.clock.epochMs());
    });
    return c.body(null, 200);
  });

  app.get('/services/:id/logs', (c) => {
    const service = findService(state, c.req.param('id'));
    return logsResponse(c, context, { serviceIds: [service.id] }, service.spec.TaskTemplate);
  });
}

async function handleUpdate(
  c: Context<object, '/services/:id/update'>,
  context: ApiContext,
): Promise<Response> {
  const { state, writer } = context;
  const isRollback = readRollback(c.req.query('rollback'));
  const registryAuth = readRegistryAuth(
    c.req.header('x-registry-auth'),
    c.req.query('registryAuthFrom'),
  );
  const spec = parseDockerBody(serviceSpecSchema, await c.req.text(), context.log);
  const reference = c.req.param('id');
  const known = findService(state, reference);
  const goal = isRollback ? (known.previous?.spec ?? spec) : spec;
  const serviceContext = await contextFor(context, goal, known);
  const updated = await writer.write((draft) => {
    const service = findService(draft, reference);
    checkVersion(
      c.req.query('version'),
      state.revisionOf(recordKey('services', service.id)),
      firstVersionOf(service),
    );
    if (!isRollback) {
      return updateService(draft, service, spec, { ...serviceContext, registryAuth });
    }
    const cause = { kind: 'manual', message: 'manually requested rollback' } as const;
    return revertService(draft, service, serviceContext, cause);
  });
  const overruled = isRollback
    ? []
    : [...replicaWarnings(updated, spec, known.spec), ...emptyListWarnings(spec, known.spec)];
  return c.json({ Warnings: [...warningsOf(context, updated, known), ...overruled] });
}

/** Parses the `rollback` parameter. Returns true if the update should restore the previous spec. */
function readRollback(text = ''): boolean {
  if (text === 'previous') return true;
  if (text === '' || text === 'none') return false;
  throw malformed(
    `unrecognized rollback option ${text}: expected "previous" or "none"`,
    'rollback',
  );
}

export function warningsOf(
  { state, partWarnings }: ApiContext,
  service: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  const ignored = newDriverOptions(service.spec, service.previous?.spec).map(
    (name) => `the driver option ${name} of a network attachment has no effect`,
  );
  return [
    ...ignored,
    ...serviceLabelWarnings(service.spec, before?.spec),
    ...runtimeWarnings(state, service),
    ...partWarnings(state, service, before),
  ];
}

function runtimeWarnings(view: StateView, service: ServiceRecord): string[] {
  const runtime = runtimeOf(service.spec.Labels);
  if ([...view.all('nodes')].some((node) => hasRuntime(node, runtime))) return [];
  const isOfStack = service.spec.Labels?.[NAMESPACE_LABEL] !== undefined;
  const way = isOfStack
    ? '"x-weft-runtime: process" in the Compose file'
    : 'weft service create --runtime process';
  const advice = runtime === 'docker' ? `; a service of processes needs no engine: ${way}` : '';
  return [
    `no node of this cluster has the ${runtime} runtime: the tasks of service ${service.spec.Name} stay pending until one has it${advice}`,
  ];
}

/** Checks for occupied host ports beforehand, because a transaction cannot await that. */
export async function contextFor(
  context: ApiContext,
  spec: ServiceSpec,
  previous: ServiceRecord | undefined,
): Promise<ServiceContext> {
  const held = await heldPorts(context, spec, previous);
  refuseHeldPorts(spec, held.requested);
  const { random, clock, rules } = context;
  return { random, rules, nowMs: clock.epochMs(), heldPorts: held.automatic };
}

function selectServices(
  services: Iterable<ServiceRecord>,
  query: string | undefined,
): ServiceRecord[] {
  const filters = parseFilters(query, FILTERS);
  return [...services]
    .filter(
      (service) =>
        passes(filters, 'id', (id) => service.id.startsWith(id)) &&
        passes(filters, 'name', (name) => (service.spec.Name ?? '').startsWith(name)) &&
        passes(filters, 'mode', (mode) => modeOf(service.spec) === mode) &&
        passes(filters, 'runtime', (runtime) => runtime === CONTAINER_RUNTIME) &&
        passesSwarmLabels(filters, 'label', service.spec.Labels ?? {}),
    )
    .sort((a, b) => ((a.spec.Name ?? '') < (b.spec.Name ?? '') ? -1 : 1));
}

/**
 * Finds the ports that processes on this host use. Skips those that `previous` publishes, and
 * host-mode ports, because the tasks may run on other nodes.
 */
async function heldPorts(
  context: Pick<ApiContext, 'portHolders' | 'state'>,
  spec: ServiceSpec,
  previous: ServiceRecord | undefined,
): Promise<HeldPorts> {
  const { portHolders, state } = context;
  const ingress = (spec.EndpointSpec?.Ports ?? []).filter(isIngressPort);
  const mine = new Set(previous && nodePorts(previous).map(portName));
  const isNew = ingress.some((port) => port.PublishedPort === 0 || !mine.has(portName(port)));
  if (portHolders === undefined || !isNew || wantsOwnAddresses(spec, previous))
    return { requested: [], automatic: new Set() };
  // Port allocation reports the conflicts with other services later, with their names.
  const published = new Set([...state.all('services')].flatMap(nodePorts).map(portName));
  const requested = ingress
    .filter((port) => port.PublishedPort !== 0)
    .map(portName)
    .filter((name) => !mine.has(name) && !published.has(name));
  const automatic = automaticPorts(ingress).filter((name) => !published.has(name));
  const holders = await portHolders([...requested, ...automatic]);
  return {
    requested: requested.flatMap((name) => {
      const holder = holders.get(name);
      return holder === undefined ? [] : [{ port: numberOf(name), holder }];
    }),
    automatic: new Set(automatic.filter((name) => holders.has(name))),
  };
}

function automaticPorts(ports: readonly PortConfig[]): readonly PortName[] {
  const protocols = new Set(ports.filter((p) => p.PublishedPort === 0).map((p) => p.Protocol));
  const count = AUTOMATIC_PORT_MAX - AUTOMATIC_PORT_MIN + 1;
  return [...protocols].flatMap((protocol) =>
    Array.from({ length: count }, (_, at): PortName => `${protocol}/${AUTOMATIC_PORT_MIN + at}`),
  );
}

function numberOf(name: PortName): number {
  return Number(name.slice(name.indexOf('/') + 1));
}

/**
 * Reads `X-Registry-Auth`, which is JSON in base64. Without it, `source` selects stored
 * credentials.
 *
 * @throws {ManagerError} MALFORMED, which never quotes the credentials
 */
export function readRegistryAuth(header = '', source = ''): RegistryAuthChange {
  if (!['', 'spec', 'previous-spec'].includes(source)) {
    throw malformed(
      `unsupported registryAuthFrom value ${source}: expected "spec" or "previous-spec"`,
      'registryAuthFrom',
    );
  }
  if (header === '') {
    return { kind: 'kept', from: source === 'previous-spec' ? 'previous' : 'current' };
  }
  const fields = fieldsOf(header);
  if (fields === undefined) {
    throw malformed(
      `invalid ${AUTH_HEADER} header: expected a JSON object in URL-safe base64`,
      AUTH_HEADER,
    );
  }
  // A client without saved registry credentials sends a header whose fields are all empty.
  const isEmpty = Object.values(fields).every((value) => value === '' || value === null);
  return { kind: 'given', value: isEmpty ? undefined : header };
}

function fieldsOf(header: string): object | undefined {
  if (header.length > AUTH_LENGTH_MAX || !BASE64.test(header)) return undefined;
  try {
    const text = atob(header.replaceAll('-', '+').replaceAll('_', '/'));
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null && !Array.isArray(value) ? value : undefined;
  } catch {
    return undefined; // Discard the decoding error, which could quote the credentials.
  }
}
