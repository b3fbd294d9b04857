import type { Context, Hono } from 'hono';
import {
  isIngressPort,
  modeOf,
  type PortConfig,
  type PortName,
  type ServiceSpec,
} from '../../core/service-spec.ts';
import { parseFilters, passes, passesLabels, requireValues } from '../http/query-filters.ts';
import { parseBody } from '../http/request-body.ts';
import { labelledCounts, refuseIfLabelled } from '../objects/discovered-counts.ts';
import { AUTOMATIC_PORT_MAX, AUTOMATIC_PORT_MIN, portName } from '../objects/port-allocation.ts';
import type { RegistryAuthChange } from '../objects/registry-auths.ts';
import {
  createService,
  deleteService,
  revertService,
  type ServiceContext,
  STACK_LABEL,
  updateService,
} from '../objects/services.ts';
import { invalid, malformed } from '../spec/manager-error.ts';
import { runtimeOf } from '../spec/runtimes.ts';
import { serviceSpecSchema } from '../spec/service-schema.ts';
import { newDriverOptions } from '../spec/unknown-names.ts';
import { hasRuntime } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { findService } from '../state/lookup.ts';
import { recordKey } from '../state/record-keys.ts';
import type { ServiceRecord } from '../state/records.ts';
import type { ApiContext } from './api-context.ts';
import { JsonCache } from './json-cache.ts';
import { logsResponse } from './log-requests.ts';
import { checkVersion, isFlagSet } from './request-query.ts';
import { serviceObject } from './service-object.ts';

const MODES = ['replicated', 'global', 'replicated-job', 'global-job'];
const FILTERS = ['id', 'label', 'mode', 'name', 'runtime'];
/** What Docker calls a runtime is `container` for all services here. */
const CONTAINER_RUNTIME = 'container';

/** `/services`. */
export function serviceRoutes(app: Hono, context: ApiContext): void {
  const { state, writer } = context;
  const texts = new JsonCache<ServiceRecord>(state, (_, service) => serviceObject(state, service));

  app.get('/services', (c) => {
    const services = selectServices(state.all('services'), c.req.query('filters'));
    const withStatus = isFlagSet(c.req.query('status'));
    if (!withStatus) {
      return c.body(texts.list(services), 200, { 'content-type': 'application/json' });
    }
    const counts = labelledCounts(state);
    return c.json(services.map((service) => serviceObject(state, service, { withStatus: counts })));
  });

  app.get('/services/:id', (c) => {
    const withDefaults = isFlagSet(c.req.query('insertDefaults'));
    return c.json(serviceObject(state, findService(state, c.req.param('id')), { withDefaults }));
  });

  app.post('/services/create', async (c) => {
    const spec = parseBody(serviceSpecSchema, await c.req.text());
    const registryAuth = readRegistryAuth(c.req.header('x-registry-auth'));
    const serviceContext = { ...(await contextFor(context, spec, undefined)), registryAuth };
    const service = await writer.write((draft) => createService(draft, spec, serviceContext));
    return c.json({ ID: service.id, Warnings: warningsOf(state, service) }, 201);
  });

  app.post('/services/:id/update', (c) => handleUpdate(c, context));

  app.delete('/services/:id', async (c) => {
    await writer.write((draft) => {
      const service = findService(draft, c.req.param('id'));
      refuseIfLabelled(draft, service);
      deleteService(draft, service, context.clock.epochMs());
    });
    return c.body(null, 200);
  });

  app.get('/services/:id/logs', (c) => {
    const service = findService(state, c.req.param('id'));
    return logsResponse(c, context, [...state.tasksOfService(service.id)]);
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
  const spec = parseBody(serviceSpecSchema, await c.req.text());
  const reference = c.req.param('id');
  const known = findService(state, reference);
  const goal = isRollback ? (known.previous?.spec ?? spec) : spec;
  const serviceContext = await contextFor(context, goal, known);
  const updated = await writer.write((draft) => {
    const service = findService(draft, reference);
    checkVersion(c.req.query('version'), state.revisionOf(recordKey('services', service.id)));
    if (!isRollback) {
      return updateService(draft, service, spec, { ...serviceContext, registryAuth });
    }
    const cause = { kind: 'manual', message: 'manually requested rollback' } as const;
    return revertService(draft, service, serviceContext, cause);
  });
  return c.json({ Warnings: warningsOf(state, updated) });
}

/** Whether an update is to go back to the spec of before. */
function readRollback(text = ''): boolean {
  if (text === 'previous') return true;
  if (text === '' || text === 'none') return false;
  throw malformed(
    `unrecognized rollback option ${text}: expected "previous" or "none"`,
    'rollback',
  );
}

/** What the caller should know of a service that was taken. */
function warningsOf(view: StateView, service: ServiceRecord): string[] {
  const ignored = newDriverOptions(service.spec, service.previous?.spec).map(
    (name) => `the driver option ${name} of a network attachment has no effect`,
  );
  return [...ignored, ...runtimeWarnings(view, service)];
}

function runtimeWarnings(view: StateView, service: ServiceRecord): string[] {
  const runtime = runtimeOf(service.spec.Labels);
  if ([...view.all('nodes')].some((node) => hasRuntime(node, runtime))) return [];
  const isOfStack = service.spec.Labels?.[STACK_LABEL] !== undefined;
  const way = isOfStack
    ? '"x-weft-runtime: process" in the Compose file'
    : 'weft service create --runtime process';
  const advice = runtime === 'docker' ? `; a service of processes needs no engine: ${way}` : '';
  return [
    `no node of this cluster has the ${runtime} runtime: the tasks of service ${service.spec.Name} stay pending until one has it${advice}`,
  ];
}

/** Looks at this host's ports first: a transaction cannot wait for that. */
async function contextFor(
  context: ApiContext,
  spec: ServiceSpec,
  previous: ServiceRecord | undefined,
): Promise<ServiceContext> {
  const held = await heldPorts(context, spec, previous);
  const [refused] = held.asked;
  if (refused !== undefined) {
    throw invalid(
      `port '${refused.port}' is already in use on this node by ${refused.holder}`,
      'EndpointSpec.Ports',
    );
  }
  const { random, clock } = context;
  return { random, nowMs: clock.epochMs(), heldPorts: held.automatic };
}

function selectServices(
  services: Iterable<ServiceRecord>,
  query: string | undefined,
): ServiceRecord[] {
  const filters = parseFilters(query, FILTERS);
  requireValues(filters, 'mode', MODES);
  return [...services]
    .filter(
      (service) =>
        passes(filters, 'id', (id) => service.id.startsWith(id)) &&
        passes(filters, 'name', (name) => (service.spec.Name ?? '').startsWith(name)) &&
        passes(filters, 'mode', (mode) => modeOf(service.spec) === mode) &&
        passes(filters, 'runtime', (runtime) => runtime === CONTAINER_RUNTIME) &&
        passesLabels(filters, 'label', service.spec.Labels ?? {}),
    )
    .sort((a, b) => ((a.spec.Name ?? '') < (b.spec.Name ?? '') ? -1 : 1));
}

/** Ports of this host that no service can have, because a process of the host has them. */
export interface HeldPorts {
  /** Those that the spec asks for by number. */
  readonly asked: readonly { readonly port: number; readonly holder: string }[];
  /** Those that must not be chosen for it. */
  readonly automatic: ReadonlySet<PortName>;
}

/**
 * Finds the ports of a spec that are taken on this host, by one read of the socket tables. Ports in host
 * mode are not looked at: their tasks may run elsewhere.
 *
 * @param previous - The service as it is: its own ports are held by weft.
 */
export async function heldPorts(
  context: Pick<ApiContext, 'portHolders' | 'state'>,
  spec: ServiceSpec,
  previous: ServiceRecord | undefined,
): Promise<HeldPorts> {
  const { portHolders, state } = context;
  const ingress = (spec.EndpointSpec?.Ports ?? []).filter(isIngressPort);
  const mine = new Set(previous?.ports.map(portName));
  const isNew = ingress.some((port) => port.PublishedPort === 0 || !mine.has(portName(port)));
  if (portHolders === undefined || !isNew) return { asked: [], automatic: new Set() };
  // Another service's port is refused with that service's name.
  const published = new Set([...state.all('services')].flatMap(({ ports }) => ports.map(portName)));
  const asked = ingress
    .filter((port) => port.PublishedPort !== 0)
    .map(portName)
    .filter((name) => !mine.has(name) && !published.has(name));
  const automatic = automaticPorts(ingress).filter((name) => !published.has(name));
  const holders = await portHolders([...asked, ...automatic]);
  return {
    asked: asked.flatMap((name) => {
      const holder = holders.get(name);
      return holder === undefined ? [] : [{ port: numberOf(name), holder }];
    }),
    automatic: new Set(automatic.filter((name) => holders.has(name))),
  };
}

/** Ports that may be chosen for those of `ports` that have no number. */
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

const HEADER = 'X-Registry-Auth';
/** More than any registry's token takes. */
const LENGTH_MAX = 32_768;
/** The alphabet of URLs (RFC 4648 section 5), as the docker CLI writes it, and the usual one. */
const BASE64 = /^[A-Za-z0-9_+/-]+={0,2}$/;

/**
 * Reads the credentials that a request has for the registry of an image. Messages do not repeat them.
 *
 * @param header - Of `X-Registry-Auth`: JSON in base64.
 * @param source - Of `registryAuthFrom`: what is used if the request has none.
 * @throws {ManagerError} MALFORMED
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
    throw malformed(`invalid ${HEADER} header: expected a JSON object in URL-safe base64`, HEADER);
  }
  // What a client sends that was told to send credentials, and has none.
  const isEmpty = Object.values(fields).every((value) => value === '' || value === null);
  return { kind: 'given', value: isEmpty ? undefined : header };
}

function fieldsOf(header: string): object | undefined {
  if (header.length > LENGTH_MAX || !BASE64.test(header)) return undefined;
  try {
    const text = atob(header.replaceAll('-', '+').replaceAll('_', '/'));
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null && !Array.isArray(value) ? value : undefined;
  } catch {
    return undefined; // The errors of both quote what they have read.
  }
}
