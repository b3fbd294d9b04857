import type { Hono } from 'hono';
import { invariant } from '../core/invariant.ts';
import type { ApiContext } from './api/api-context.ts';
import type { PartWork, TermContext } from './orchestration/term.ts';
import type { LeaderPort } from './session/session-api.ts';
import type { StateView } from './state/cluster-state.ts';
import type { PartRules } from './state/part-rules.ts';
import type { ServiceRecord } from './state/records.ts';

/** Optional part of the manager. Each hook runs in the order of the list of parts. */
export interface ManagerPart<Work extends PartWork = PartWork> extends PartRules {
  readonly name: string;
  /** Starts the part's work, which ends with the term's scope. */
  lead?(term: TermContext): Work;
  /** Adds routes to the Docker API. `work` throws UNAVAILABLE unless this manager leads. */
  routes?(app: Hono, context: ApiContext, work: () => Work): void;
  /** Adds routes to the managers' port, at the start of each term. */
  peerRoutes?(port: LeaderPort, term: TermContext): void;
  /** Returns the warnings about a service that was created, or updated from `before`. */
  warnings?(view: StateView, service: ServiceRecord, before?: ServiceRecord): string[];
  /** Returns findings for `weft status` on a manager. Each names its remedy. */
  problems?(view: StateView, nowMs: number): readonly string[];
}

/** Work of all parts during one term. */
export class LeadingParts {
  readonly #byName = new Map<string, PartWork>();

  constructor(parts: readonly ManagerPart[], term: TermContext) {
    for (const part of parts) this.#byName.set(part.name, part.lead?.(term) ?? {});
    invariant(this.#byName.size === parts.length, 'each part has a name of its own');
  }

  get all(): PartWork[] {
    return [...this.#byName.values()];
  }

  /** Takes the part as a type, so that code which also runs on workers does not load the manager. */
  workOf<Part extends ManagerPart>(name: Part['name']): ReturnType<NonNullable<Part['lead']>> {
    const work = this.#byName.get(name);
    invariant(work !== undefined, `${name} stands in the list of parts`);
    // The cast is safe: the part of that name has returned the work.
    return work as ReturnType<NonNullable<Part['lead']>>;
  }
}
