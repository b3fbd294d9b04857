import type { Context, Hono } from 'hono';
import { modeOf, type ServiceSpec } from '../../core/service-spec.ts';
import { parseFilters, passes, passesLabels, requireValues } from '../http/query-filters.ts';
import { parseBody } from '../http/request-body.ts';
import { labelledCounts, refuseIfLabelled } from '../objects/discovered-counts.ts';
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
import { heldPorts } from './held-ports.ts';
import { JsonCache } from './json-cache.ts';
import { logsResponse } from './log-requests.ts';
import { readRegistryAuth } from './registry-auth-header.ts';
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
