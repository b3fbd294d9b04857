import type { Context, Hono } from 'hono';
import type { ClusterEvent } from '../events/cluster-events.ts';
import { readEventQuery } from '../events/event-query.ts';
import { eventStream } from '../events/event-stream.ts';
import type { ApiContext } from './api-context.ts';
import { isBefore } from './version-routing.ts';

/** Content types for a stream of JSON objects (moby `daemon/server/httputils/jsonstream.go`). */
const TYPES = {
  lines: 'application/jsonl',
  newlines: 'application/x-ndjson',
  sequence: 'application/json-seq',
  /** Older Docker clients expect this type, although the stream is no single document. */
  json: 'application/json',
} as const;
/** Minimum version of the Docker API in which `GET /events` defaults to JSON Lines. */
const LINES_SINCE = '1.52';
/** Character that precedes each object in a JSON text sequence (RFC 7464). */
const RECORD_SEPARATOR = '\x1e';

export function eventRoutes(app: Hono, context: ApiContext): void {
  app.get('/events', (c) => {
    const query = readEventQuery({
      since: c.req.query('since'),
      until: c.req.query('until'),
      filters: c.req.query('filters'),
    });
    const type = contentType(c);
    const prefix = type === TYPES.sequence ? RECORD_SEPARATOR : '';
    const write = ({ isSpecChange: _, ...event }: ClusterEvent): string =>
      `${prefix}${JSON.stringify(event)}\n`;
    return new Response(eventStream(context, query, write), { headers: { 'content-type': type } });
  });
}

function contentType(c: Context): string {
  const accepted = (c.req.header('accept') ?? '').split(',').map((part) => part.trim());
  const requested = [TYPES.lines, TYPES.newlines, TYPES.sequence].find((type) =>
    accepted.includes(type),
  );
  if (requested !== undefined) return requested;
  return isBefore(c.req.path, LINES_SINCE) ? TYPES.json : TYPES.lines;
}
