import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';

/** Request to an `IdleThread`, or the answer with the same id. */
export interface Numbered<Body> {
  readonly id: number;
  readonly body: Body;
}

/** Answers the requests of the `IdleThread` that started this thread. `answer` must not throw. */
export function serveRequests<Request, Answer>(
  answer: (request: Request) => Answer | Promise<Answer>,
): void {
  flushCompileCache(); // A terminated thread does not save the cache.
  parentPort?.on('message', async ({ id, body }: Numbered<Request>) => {
    parentPort?.postMessage({ id, body: await answer(body) } satisfies Numbered<Answer>);
  });
}
