import type { Hono } from 'hono';
import * as z from 'zod';
import { isSameJson } from '../../core/json-values.ts';
import { labelsSchema } from '../../protocol/common-spec.ts';
import { malformed } from '../../protocol/http/manager-error.ts';
import {
  parseFilters,
  passes,
  passesSwarmLabels,
  requireValues,
  withKeywords,
} from '../../protocol/http/query-filters.ts';
import { parseDockerBody } from '../../protocol/http/request-body.ts';
import { removeNode, updateNode } from '../objects/nodes.ts';
import { commonOffsetMs } from '../objects/sick-nodes.ts';
import type { StateView } from '../state/cluster-state.ts';
import { findDownNode, findNode } from '../state/lookup.ts';
import { recordKey } from '../state/record-keys.ts';
import type { NodeRecord } from '../state/records.ts';
import type { ApiContext } from './api-context.ts';
import { nodeObject } from './docker-objects.ts';
import { listResponse } from './listings.ts';
import { checkVersion, isFlagSet } from './request-query.ts';

const nodeSpecSchema = z.strictObject(
  {
    Name: z.string('expected a string').default(''),
    Labels: labelsSchema.exactOptional(),
    Role: z.string('expected "worker" or "manager"').default(''),
    Availability: z.string('expected "active", "pause" or "drain"').default(''),
  },
  'expected a JSON object',
);

const ROLES = ['worker', 'manager'] as const;
const AVAILABILITIES = ['active', 'pause', 'drain'] as const;
const MEMBERSHIPS = ['accepted', 'pending'];
const FILTERS = ['engine.label', 'id', 'label', 'membership', 'name', 'node.label', 'role'];

export function nodeRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock, local } = context;
  const find = (view: StateView, reference: string) => {
    // As in Docker, `self` means this node. A node named "self" must be addressed by ID.
    const own = reference === 'self' ? view.find('nodes', local.nodeId() ?? '') : undefined;
    return own ?? findNode(view, reference);
  };

  app.get('/nodes', (c) => {
    const nodes = selectNodes(state.all('nodes'), c.req.query('filters'));
    const commonMs = commonOffsetMs(state.all('nodes'));
    const leaderId = local.leaderId();
    return listResponse(c, context, nodes, (source, node) =>
      JSON.stringify(nodeObject(source, node, leaderId, commonMs)),
    );
  });

  app.get('/nodes/:id', (c) => {
    const node = find(state, c.req.param('id'));
    return c.json(nodeObject(state, node, local.leaderId(), commonOffsetMs(state.all('nodes'))));
  });

  app.delete('/nodes/:id', async (c) => {
    const force = isFlagSet(c.req.query('force'));
    await writer.write((draft) => {
      const reference = c.req.param('id');
      const down = reference === 'self' ? undefined : findDownNode(draft, reference);
      const node = down ?? find(draft, reference);
      removeNode(draft, node, { force, localNodeId: local.nodeId(), nowMs: clock.epochMs() });
    });
    return c.body(null, 200);
  });

  app.post('/nodes/:id/update', async (c) => {
    const { Labels: labels = {}, ...spec } = parseDockerBody(
      nodeSpecSchema,
      await c.req.text(),
      context.log,
    );
    const role = oneOf(ROLES, spec.Role, 'Role');
    const availability = oneOf(AVAILABILITIES, spec.Availability, 'Availability');
    const change = { name: spec.Name, availability, labels, role, isShared: local.isStateShared() };
    const checked =
      role === 'manager'
        ? await checkPromotion(context, find(state, c.req.param('id')))
        : undefined;
    await writer.write((draft) => {
      const node = find(draft, c.req.param('id'));
      const current = state.revisionOf(recordKey('nodes', node.id));
      // The node's own reports during the check do not outdate the request.
      const first = checked && hasSameSpec(checked.node, node) ? checked.revision : current;
      checkVersion(c.req.query('version'), current, first);
      updateNode(draft, node, change, clock.epochMs(), context.rules);
    });
    return c.body(null, 200);
  });
}

/** Checks a worker's etcd, and returns its record from before. Returns undefined for a manager. */
async function checkPromotion(
  { state, requireFitEtcd }: ApiContext,
  node: NodeRecord,
): Promise<{ readonly node: NodeRecord; readonly revision: number } | undefined> {
  if (node.role === 'manager') return undefined;
  const revision = state.revisionOf(recordKey('nodes', node.id));
  await requireFitEtcd?.({ nodeId: node.id, hostname: node.description.hostname });
  return { node, revision };
}

function hasSameSpec(a: NodeRecord, b: NodeRecord): boolean {
  const fields = ['id', 'name', 'labels', 'role', 'availability'] as const;
  return fields.every((field) => isSameJson(a[field], b[field]));
}

/** Finds `value`, ignoring case (moby `daemon/cluster/convert/node.go`), or throws MALFORMED. */
function oneOf<T extends string>(all: readonly T[], value: string, field: string): T {
  const known = all.find((one) => one === value.toLowerCase());
  if (known === undefined) throw malformed(`invalid ${field}: ${JSON.stringify(value)}`, field);
  return known;
}

function selectNodes(nodes: Iterable<NodeRecord>, query: string | undefined): NodeRecord[] {
  const filters = withKeywords(withKeywords(parseFilters(query, FILTERS), 'role'), 'membership');
  requireValues(filters, 'role', ROLES);
  requireValues(filters, 'membership', MEMBERSHIPS);
  return [...nodes]
    .filter(
      (node) =>
        passes(filters, 'id', (id) => node.id.startsWith(id)) &&
        passes(filters, 'name', (name) => node.description.hostname.startsWith(name)) &&
        passes(filters, 'role', (role) => node.role === role) &&
        // A node with a valid join token is accepted immediately, so no node is ever pending.
        passes(filters, 'membership', (membership) => membership === 'accepted') &&
        passesSwarmLabels(filters, 'label', node.description.labels ?? {}) &&
        passesSwarmLabels(filters, 'engine.label', node.description.labels ?? {}) &&
        passesSwarmLabels(filters, 'node.label', node.labels),
    )
    .sort((a, b) => (a.id < b.id ? -1 : 1));
}
