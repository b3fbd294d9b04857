import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import { serveMessages } from './helper-threads.ts';

/** Request to an `IdleThread`, or the answer with the same id. */
export interface Numbered<Body> {
  readonly id: number;
  readonly body: Body;
}

/** Answers the requests of the `IdleThread` that started this thread. `answer` must not throw. */
export function serveRequests<Request, Answer>(
  answer: (request: Request) => Answer | Promise<Answer>,
): void {
  flushCompileCache(); // A stopped thread does not save the cache.
  serveMessages(async ({ id, body }: Numbered<Request>) => {
    parentPort?.postMessage({ id, body: await answer(body) } satisfies Numbered<Answer>);
  });
}
