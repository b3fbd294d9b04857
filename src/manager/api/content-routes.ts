import type { Hono } from 'hono';
import type { Content, ContentKind } from '../../protocol/docker/docker-api.ts';
import {
  type Filters,
  parseFilters,
  passesAny,
  passesSwarmLabels,
} from '../../protocol/http/query-filters.ts';
import { parseDockerBody } from '../../protocol/http/request-body.ts';
import { warningsHeader } from '../../protocol/http/warnings-header.ts';
import {
  createContent,
  deleteContent,
  dropKeptCertificates,
  updateContent,
} from '../objects/contents.ts';
import { CONTENT_SCHEMAS, CONTENT_TABLES } from '../spec/content-spec.ts';
import { checkReservedLabels } from '../spec/reserved-labels.ts';
import { findContent } from '../state/lookup.ts';
import type { SecretChange } from '../state/part-rules.ts';
import { nameKey, recordKey } from '../state/record-keys.ts';
import type { ContentRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import type { ApiContext } from './api-context.ts';
import { objectHeader } from './docker-objects.ts';
import { listResponse, type ObjectSource } from './listings.ts';
import { checkVersion, parseFlag } from './request-query.ts';

const FILTERS = ['id', 'label', 'name', 'names'];

/** Registers `/secrets` or `/configs`. No response or error contains a secret's data. */
export function contentRoutes(app: Hono, context: ApiContext, kind: ContentKind): void {
  const { state, writer, clock, random } = context;
  const table = CONTENT_TABLES[kind];
  const admission = kind === 'secret' && { secrets: context };
  const read = (body: string) =>
    parseDockerBody(CONTENT_SCHEMAS[kind], body, context.log, { isSecret: true });
  const changed = (draft: Draft, change: Omit<SecretChange, 'nowMs'>): string[] =>
    (kind === 'secret' ? context.rules : []).flatMap(
      (part) => part.secretChanged?.(draft, { ...change, nowMs: clock.epochMs() }) ?? [],
    );

  app.get(`/${table}`, (c) => {
    const filters = parseFilters(c.req.query('filters'), FILTERS);
    return listResponse(c, context, selectContents(state.all(table), filters), (source, content) =>
      JSON.stringify(contentObject(source, kind, content)),
    );
  });

  app.get(`/${table}/:id`, (c) =>
    c.json(contentObject(state, kind, findContent(state, kind, c.req.param('id')))),
  );

  app.post(`/${table}/create`, async (c) => {
    const request = read(await c.req.text());
    checkReservedLabels(kind, request.Labels);
    const { id, warnings } = await writer.write((draft) => {
      const nowMs = clock.epochMs();
      const after = createContent(draft, kind, request, { ...admission, random, nowMs });
      return { id: after.id, warnings: changed(draft, { after }) };
    });
    return c.json({ ID: id }, 201, warningsHeader(warnings));
  });

  app.post(`/${table}/:id/update`, async (c) => {
    const request = read(await c.req.text());
    const warnings = await writer.write((draft) => {
      const before = findContent(draft, kind, c.req.param('id'));
      checkReservedLabels(kind, request.Labels, before.spec.Labels);
      const nowMs = clock.epochMs();
      const after = updateContent(draft, kind, before, { ...admission, request, nowMs });
      // As in Docker, a forbidden change is reported before an outdated version.
      checkVersion(c.req.query('version'), state.revisionOf(recordKey(table, before.id)));
      return changed(draft, { before, after });
    });
    return c.body(null, 200, warningsHeader(warnings));
  });

  app.delete(`/${table}/:id`, async (c) => {
    const reference = c.req.param('id');
    const isFinal = kind === 'secret' && parseFlag(c.req.query('now'), 'now');
    const warnings = await writer.write((draft) => {
      const hasName = draft.has(nameKey(table, reference));
      if (isFinal && !hasName && dropKeptCertificates(draft, reference)) return [];
      const before = findContent(draft, kind, reference);
      deleteContent(draft, kind, before);
      if (isFinal) dropKeptCertificates(draft, before.spec.Name);
      return changed(draft, { before, isFinal });
    });
    return c.body(null, 204, warningsHeader(warnings));
  });
}

/** Either the name filter or the ID filter must match (swarmkit `controlapi/secret.go`). */
function selectContents(contents: Iterable<ContentRecord>, filters: Filters): ContentRecord[] {
  return [...contents]
    .filter(
      ({ id, spec }) =>
        passesAny(filters, {
          id: (prefix) => id.startsWith(prefix),
          name: (prefix) => spec.Name.startsWith(prefix),
          names: (name) => spec.Name === name,
        }) && passesSwarmLabels(filters, 'label', spec.Labels),
    )
    .sort((a, b) => (a.spec.Name < b.spec.Name ? -1 : 1));
}

/** Builds Docker's `Secret` or `Config` object. Omits the data of a secret. */
function contentObject(state: ObjectSource, kind: ContentKind, content: ContentRecord): Content {
  const { Name, Labels, Data, Templating } = content.spec;
  return {
    ...objectHeader(state, CONTENT_TABLES[kind], content),
    Spec: {
      Name,
      Labels,
      ...(kind === 'config' ? { Data } : {}),
      ...(Templating && { Templating }),
    },
  };
}
