import { Hono } from 'hono';
import { outsideCluster } from '../../node/common/local-api-error.ts';
import { readQuery } from '../../protocol/http/route-server.ts';
import { FLOW_ROUTES, type FlowQueryResult } from '../../protocol/messages/flow-messages.ts';
import type { Flows } from './flows.ts';

/**
 * Creates the route `GET /flows/records`, which returns the newest matching records of the cluster.
 * With `follow`, further JSON lines of the same form carry the new records.
 */
export function flowRecordsApi(current: () => Pick<Flows, 'query' | 'follow'> | undefined): Hono {
  return new Hono().get('/flows/records', async (context) => {
    const { terms, limit, follow } = readQuery(context.req.query(), FLOW_ROUTES.FlowRecords.query);
    const flows = current();
    if (flows === undefined) throw outsideCluster();
    if (!follow) return context.json(await flows.query(terms, { limit }));
    const ended = new AbortController();
    const signal = AbortSignal.any([ended.signal, context.req.raw.signal]);
    const results = flows.follow(terms, { limit, signal });
    // An error of the first result becomes the status of the response.
    const first = await results.next();
    const encoder = new TextEncoder();
    const send = (to: ReadableStreamDefaultController, next: IteratorResult<FlowQueryResult>) =>
      next.done === true
        ? to.close()
        : to.enqueue(encoder.encode(`${JSON.stringify(next.value)}\n`));
    const lines = new ReadableStream<Uint8Array>({
      start: (controller) => send(controller, first),
      pull: async (controller) => {
        const next = await results.next();
        if (!ended.signal.aborted) send(controller, next);
      },
      cancel: () => ended.abort(),
    });
    return context.body(lines, 200, { 'content-type': 'application/x-ndjson' });
  });
}
