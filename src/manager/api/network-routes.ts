import type { Hono } from 'hono';
import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { parseDurationNs } from '../../core/units.ts';
import { malformed, notFound } from '../../protocol/http/manager-error.ts';
import {
  type Filters,
  matchesPattern,
  parseFilters,
  passes,
  passesLabels,
  requireValues,
} from '../../protocol/http/query-filters.ts';
import { parseDockerBody } from '../../protocol/http/request-body.ts';
import { serveRoutes } from '../../protocol/http/route-server.ts';
import { NETWORK_ROUTES } from '../../protocol/messages/rule-messages.ts';
import { parseTime } from '../events/event-query.ts';
import {
  createNetwork,
  deleteNetwork,
  updateNetwork,
  userOf,
  visibleNetworks,
} from '../objects/networks.ts';
import { networkCreateSchema, networkWarnings } from '../spec/network-spec.ts';
import { checkReservedLabels, unusedLabelWarnings } from '../spec/reserved-labels.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { findNetwork } from '../state/lookup.ts';
import type { NetworkRecord } from '../state/records.ts';
import type { ApiContext } from './api-context.ts';
import { networkObject, networkSummary } from './docker-objects.ts';
import { predefinedObject } from './predefined-objects.ts';
import { parseFlag } from './request-query.ts';
import { isBefore } from './version-routing.ts';

const SCOPES = ['swarm', 'global', 'local'];
const TYPES = ['custom', 'builtin'];
const FILTERS = ['dangling', 'driver', 'id', 'label', 'name', 'scope', 'type'];
const PRUNE_FILTERS = ['label', 'label!', 'until'];
/** Minimum API version whose list of networks omits their containers. */
const SUMMARIES_SINCE = '1.28';

export function networkRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock, random } = context;

  app.get('/networks', (c) => {
    const networks = selectNetworks(state, c.req.query('filters'));
    if (!isBefore(c.req.path, SUMMARIES_SINCE)) return c.json(networks.map(networkSummary));
    return c.json(
      networks.map((network) => ({
        ...networkSummary(network),
        Containers: networkObject(state, network, false).Containers,
      })),
    );
  });

  app.get('/networks/:id', (c) => {
    const verbose = parseFlag(c.req.query('verbose'), 'verbose');
    const reference = c.req.param('id');
    const scope = c.req.query('scope') ?? '';
    if (scope !== '' && scope !== 'swarm') throw notFound('network', reference);
    const predefined = predefinedObject(state, reference, scope);
    return c.json(predefined ?? networkObject(state, findNetwork(state, reference), verbose));
  });

  app.post('/networks/create', async (c) => {
    const spec = parseDockerBody(networkCreateSchema, await c.req.text(), context.log);
    checkReservedLabels('network', spec.Labels);
    const hostRoutes = (await context.hostRoutes?.()) ?? [];
    const network = await writer.write((draft) =>
      createNetwork(draft, spec, { random, nowMs: clock.epochMs(), hostRoutes }),
    );
    const warnings = [...networkWarnings(spec), ...unusedLabelWarnings('network', spec.Labels)];
    return c.json({ Id: network.id, Warning: warnings.join('; ') }, 201);
  });

  serveRoutes(app, NETWORK_ROUTES, {
    NetworkUpdate: ({ id, body }) =>
      writer.write((draft) => updateNetwork(draft, findNetwork(draft, id), body, clock.epochMs())),
  });

  app.post('/networks/prune', async (c) => {
    const isPruned = readPruneFilters(c.req.query('filters'), clock.epochMs());
    const NetworksDeleted = await writer.write((draft) => {
      const unused = visibleNetworks(draft).filter(
        (network) => userOf(draft, network) === undefined && isPruned(network),
      );
      for (const network of unused) deleteNetwork(draft, network);
      return unused.map(({ name }) => name);
    });
    return c.json({ NetworksDeleted });
  });

  app.delete('/networks/:id', async (c) => {
    await writer.write((draft) => deleteNetwork(draft, findNetwork(draft, c.req.param('id'))));
    return c.body(null, 204);
  });
}

function selectNetworks(state: ClusterState, query: string | undefined): NetworkRecord[] {
  const filters = parseFilters(query, FILTERS);
  requireValues(filters, 'scope', SCOPES);
  requireValues(filters, 'type', TYPES);
  const [dangling, ...others] = filters.get('dangling') ?? [];
  if (others.length > 0) {
    throw malformed('got more than one value for filter key "dangling"', 'filters');
  }
  const isDangling = dangling === undefined ? undefined : parseFlag(dangling, "filter 'dangling'");
  return visibleNetworks(state)
    .filter(
      (network) =>
        passes(filters, 'id', (id) => matchesPattern(id, network.id)) &&
        passes(filters, 'name', (name) => matchesPattern(name, network.name)) &&
        passes(filters, 'driver', (driver) => driver === 'overlay') &&
        passes(filters, 'scope', (scope) => scope === 'swarm') &&
        passes(filters, 'type', (type) => type === 'custom') &&
        passesLabels(filters, 'label', network.spec.Labels ?? {}) &&
        (isDangling === undefined || isDangling === (userOf(state, network) === undefined)),
    )
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

/**
 * Parses the filters of a prune (moby `daemon/prune.go`). A relative `until` counts back from the
 * Unix time `nowMs`.
 *
 * @throws {ManagerError} MALFORMED if a filter is unknown or invalid
 */
function readPruneFilters(
  query: string | undefined,
  nowMs: number,
): (network: NetworkRecord) => boolean {
  const filters = parseFilters(query, PRUNE_FILTERS);
  const untilMs = readUntil(filters, nowMs);
  const spared = filters.get('label!') ?? [];
  return ({ createdAtMs, spec: { Labels = {} } }) =>
    createdAtMs <= untilMs &&
    passesLabels(filters, 'label', Labels) &&
    (spared.length === 0 || !passesLabels(filters, 'label!', Labels));
}

function readUntil(filters: Filters, nowMs: number): number {
  const [until, ...others] = filters.get('until') ?? [];
  if (until === undefined) return Number.POSITIVE_INFINITY;
  if (others.length > 0) throw malformed('more than one until filter specified', 'filters');
  const agoNs = parseDurationNs(until);
  if (agoNs !== undefined) return nowMs - agoNs / NANOSECONDS_PER_MS;
  return (parseTime(until, 'until') ?? Number.POSITIVE_INFINITY) / NANOSECONDS_PER_MS;
}
