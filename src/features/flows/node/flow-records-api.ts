import type { Hono } from 'hono';
import { inCluster, localRoutes } from '../../../node/common/local-routes.ts';
import { FLOW_ROUTES, type FlowQueryResult } from '../../../protocol/messages/flow-messages.ts';
import type { Flows } from './flows.ts';

export function flowRecordsApi(current: () => Pick<Flows, 'query' | 'follow'> | undefined): Hono {
  return localRoutes(FLOW_ROUTES, {
    FlowRecords: async ({ query: { terms, limit, follow }, signal: gone }) => {
      const flows = inCluster(current());
      if (!follow) return await flows.query(terms, { limit });
      const ended = new AbortController();
      const results = flows.follow(terms, { limit, signal: AbortSignal.any([ended.signal, gone]) });
      // An error of the first result becomes the status of the response.
      const first = await results.next();
      const encoder = new TextEncoder();
      const send = (to: ReadableStreamDefaultController, next: IteratorResult<FlowQueryResult>) =>
        next.done === true
          ? to.close()
          : to.enqueue(encoder.encode(`${JSON.stringify(next.value)}\n`));
      return new ReadableStream<Uint8Array>({
        start: (controller) => send(controller, first),
        pull: async (controller) => {
          const next = await results.next();
          if (!ended.signal.aborted) send(controller, next);
        },
        cancel: () => ended.abort(),
      });
    },
  });
}
