/**
 * Dry run of several changes, such as the deployment of a stack. The changes pass through the
 * handlers of the Docker API, so a dry run refuses exactly what real requests would. The handlers
 * write to a transaction that is never committed.
 */

import { Hono } from 'hono';
import { boundedMessage } from '../../protocol/http/http-errors.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../protocol/http/route-server.ts';
import { readWarnings, WARNINGS_HEADER } from '../../protocol/http/warnings-header.ts';
import {
  DRY_RUN_ROUTES,
  type DryRunChange,
  type DryRunRefusal,
} from '../../protocol/messages/service-messages.ts';
import { recordKey } from '../state/record-keys.ts';
import { Draft } from '../state/state-writer.ts';
import type { ApiContext } from './api-context.ts';
import { contentRoutes } from './content-routes.ts';
import { networkRoutes } from './network-routes.ts';
import { serviceRoutes } from './service-routes.ts';

/** Maximum number of attempts at an update whose object the leader changes at the same time. */
const ATTEMPTS_MAX = 5;
/** Maximum time that a dry run keeps the manager from serving other requests. */
const SLICE_MS = 20;

/** Response to a creation or an update. Networks have `Id`, and other objects `ID`. */
interface Answer {
  readonly ID?: string;
  readonly Id?: string;
  readonly Warnings?: readonly string[];
}

export function dryRunRoutes(app: Hono, context: ApiContext): void {
  const { clock, scope } = context;
  serveRoutes(app, DRY_RUN_ROUTES, {
    DryRun: async ({ body: { Changes } }) => {
      const run = new DryRun(context);
      const Refusals: DryRunRefusal[] = [];
      let pausedAtMs = clock.nowMs();
      for (const [index, change] of Changes.entries()) {
        const error = await run.attempt(change);
        if (error !== undefined) Refusals.push(refusalOf(index, error));
        if (clock.nowMs() - pausedAtMs < SLICE_MS) continue;
        await scope.pause(0);
        pausedAtMs = clock.nowMs();
      }
      return { Refusals, ...(run.warnings.length > 0 && { Warnings: run.warnings }) };
    },
  });
}

function refusalOf(Change: number, { detail, message }: ManagerError): DryRunRefusal {
  const Field = 'field' in detail ? detail.field : undefined;
  return { Change, Message: boundedMessage(message), ...(Field === undefined ? {} : { Field }) };
}

/** Uncommitted cluster state with the accepted changes of one dry run. */
class DryRun {
  /** BOUNDED by a few warnings per change. */
  readonly warnings: string[] = [];
  readonly #state: ApiContext['state'];
  readonly #routes = new Hono();
  /** New IDs by the client's text; none if refused. BOUNDED by DRY_RUN_CHANGES_MAX. */
  readonly #ids = new Map<string, string | undefined>();

  constructor(context: ApiContext) {
    this.#state = context.state;
    const accepted = new Draft(context.state);
    const write = async <T>(build: (draft: Draft) => T): Promise<T> => {
      const draft = new Draft(accepted);
      const result = build(draft);
      accepted.absorb(draft);
      return result;
    };
    const scratch = { ...context, writer: { write } };
    networkRoutes(this.#routes, scratch);
    contentRoutes(this.#routes, scratch, 'secret');
    contentRoutes(this.#routes, scratch, 'config');
    serviceRoutes(this.#routes, scratch);
    this.#routes.onError((error) => {
      throw error;
    });
  }

  /** Returns the refusal, if any. Skips a change that refers to an already refused object. */
  async attempt(change: DryRunChange): Promise<ManagerError | undefined> {
    const body = this.#bodyOf(change);
    if (change.Action === 'create') this.#ids.set(change.ID, undefined);
    if (body === undefined) return undefined;
    for (let attempt = 1; ; attempt += 1) {
      try {
        await this.#send(change, body);
        return undefined;
      } catch (error) {
        if (!(error instanceof ManagerError)) throw error;
        if (error.detail.code !== 'OUT_OF_SEQUENCE' || attempt === ATTEMPTS_MAX) return error;
      }
    }
  }

  /** Serializes a spec with the IDs of new objects. Returns undefined if one of them has no ID. */
  #bodyOf({ Spec = {} }: DryRunChange): string | undefined {
    let isComplete = true;
    const body = JSON.stringify(Spec, (_, value: unknown) => {
      if (typeof value !== 'string' || !this.#ids.has(value)) return value;
      const id = this.#ids.get(value);
      isComplete &&= id !== undefined;
      return id;
    });
    return isComplete ? body : undefined;
  }

  async #send({ Action, Kind, ID }: DryRunChange, body: string): Promise<void> {
    const table = `${Kind}s` as const;
    if (Action === 'remove') {
      await this.#routes.request(`/${table}/${ID}`, { method: 'DELETE' });
      return;
    }
    const version = this.#state.revisionOf(recordKey(table, ID));
    const path = Action === 'update' ? `${ID}/update?version=${version}` : 'create';
    const response = await this.#routes.request(`/${table}/${path}`, { method: 'POST', body });
    const answer: Answer = JSON.parse((await response.text()) || '{}');
    if (Action === 'create') this.#ids.set(ID, answer.ID ?? answer.Id);
    this.warnings.push(...(answer.Warnings ?? readWarnings(response.headers.get(WARNINGS_HEADER))));
  }
}
