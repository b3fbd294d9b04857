import type { Hono } from 'hono';
import type { Loop, Scope } from '../../../core/scope.ts';
import type { ApiContext } from '../../../manager/api/api-context.ts';
import { retireTask } from '../../../manager/objects/task-lifecycle.ts';
import type { PartWork, TermContext } from '../../../manager/orchestration/term.ts';
import { newId } from '../../../manager/state/ids.ts';
import { findService } from '../../../manager/state/lookup.ts';
import { type Index, subsetOf } from '../../../manager/state/record-indexes.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { isLive } from '../../../manager/state/task-states.ts';
import { notFound } from '../../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import { RUN_ROUTES, type RunMessage } from '../../../protocol/messages/run-messages.ts';
import type { Received } from '../../../protocol/route.ts';
import { createOneOffTask } from './one-off-task.ts';
import { followRun } from './run-follower.ts';

/** Interval between empty messages, by which both ends notice a dead connection. */
const HEARTBEAT_MS = 10_000;

export const ONE_OFF_TASKS: Index<'tasks'> = subsetOf('tasks', ({ isOneOff }) => isOneOff === true);

/**
 * Owner of the tasks of `weft service run`. Such a task lives as long as its client's connection,
 * so a new leader removes those of the earlier one.
 */
export class ServiceRuns implements PartWork {
  readonly #term: TermContext;
  /** IDs of the tasks that have a client. The set is BOUNDED by the open requests. */
  readonly #attended = new Set<string>();
  readonly #cleanup: Loop;

  constructor(term: TermContext) {
    this.#term = term;
    this.#cleanup = term.scope.loop('remove the tasks of ended runs', () =>
      term.writer.write((draft) => this.beforeTasks(draft)),
    );
  }

  beforeTasks(draft: Draft): void {
    for (const task of [...draft.select(ONE_OFF_TASKS)]) {
      if (task.desiredState === 'remove' || this.#attended.has(task.id)) continue;
      retireTask(draft, task, 'remove', this.#term.clock.epochMs());
    }
  }

  async start(
    api: ApiContext,
    { id: reference, body, signal }: Received<typeof RUN_ROUTES.ServiceRun>,
  ): Promise<ReadableStream<Uint8Array>> {
    const { writer, clock, random } = this.#term;
    const id = newId(random);
    const scope = this.#term.scope.child();
    this.#attended.add(id);
    scope.defer(() => {
      this.#attended.delete(id);
      this.#cleanup.wake();
    });
    try {
      await writer.write((draft) => {
        const pass = { nowMs: clock.epochMs(), random };
        createOneOffTask(draft, findService(draft, reference), { ...body, id }, pass);
      });
    } catch (error) {
      await scope.close();
      throw error;
    }
    signal.addEventListener('abort', () => void scope.close());
    if (signal.aborted) await scope.close();
    return jsonLines(followRun(api, scope, id), scope);
  }

  async stop(taskId: string): Promise<void> {
    await this.#term.writer.write((draft) => {
      const task = draft.find('tasks', taskId);
      if (task?.isOneOff !== true) throw notFound('task', taskId);
      if (!isLive(task)) return;
      // A final task is no history, which the reaper could delete before its log is read.
      retireTask(draft, { ...task, isFinal: true }, 'shutdown', this.#term.clock.epochMs());
    });
  }
}

export function runRoutes(app: Hono, api: ApiContext, work: () => ServiceRuns): void {
  serveRoutes(app, RUN_ROUTES, {
    ServiceRun: (request) => work().start(api, request),
    RunStop: ({ id }) => work().stop(id),
  });
}

/** Streams `messages` at the client's pace, with heartbeats. Closes `scope` at every end. */
function jsonLines(
  messages: AsyncGenerator<RunMessage, void>,
  scope: Scope,
): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder();
  const lineOf = (message: RunMessage) => encoder.encode(`${JSON.stringify(message)}\n`);
  return new ReadableStream({
    start(controller) {
      const beat = (): void => {
        if (controller.desiredSize === 1) controller.enqueue(lineOf({}));
        scope.after(HEARTBEAT_MS, beat);
      };
      scope.after(HEARTBEAT_MS, beat);
    },
    async pull(controller) {
      const next = await messages.next().catch(async (error: unknown) => {
        await scope.close();
        throw error;
      });
      if (next.done !== true) return controller.enqueue(lineOf(next.value));
      await scope.close();
      controller.close();
    },
    cancel: () => scope.close(),
  });
}
