import { listChanges } from '../../core/list-changes.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import { RuleBook, type RuleMode } from '../../dataplane/rules/rule-book.ts';
import { RuleCompiler } from '../../dataplane/rules/rule-compiler.ts';
import { RuleNames } from '../../dataplane/rules/rule-names.ts';
import type { ServiceAssignment } from '../../protocol/session-protocol.ts';
import type { FlowEvent } from '../../routing-mesh/connections/flow-event.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { EndpointIndex } from '../gossip/endpoint-index.ts';

/** Maximum number of rules per mode that have their own counter. */
const COUNTED_RULES_MAX = 512;

/** Number of flows that a rule has refused on this node, or would have refused. */
export interface RuleRefusals {
  readonly rule: string;
  readonly mode: RuleMode;
  readonly count: number;
}

export class NodeRules {
  readonly #known: Pick<AssignmentCache, 'networks' | 'services'>;
  readonly #view: Pick<EndpointIndex, 'ofService'>;
  readonly #names = new RuleNames();
  readonly #compiler = new RuleCompiler(this.#names);
  /** Refusals by the rule's name, least recent first. Each map is BOUNDED by COUNTED_RULES_MAX. */
  readonly #refusals = { enforced: new Map<string, number>(), trial: new Map<string, number>() };
  #assigned: readonly ServiceAssignment[] = [];
  /**
   * Removed services whose tasks have not stopped yet. Such a task keeps its protection, and its
   * access to other services. The list is BOUNDED by the number of announced endpoints.
   */
  #removed: readonly ServiceAssignment[] = [];
  #book = new RuleBook([], []);

  constructor(
    known: Pick<AssignmentCache, 'networks' | 'services'>,
    view: Pick<EndpointIndex, 'ofService'>,
  ) {
    this.#known = known;
    this.#view = view;
  }

  /** Rules as of the latest {@link changes}. */
  get book(): RuleBook {
    return this.#book;
  }

  /** Returns the name of a current or recently removed rule, by its number in a record. */
  nameOf(number: number): string | undefined {
    return this.#names.nameOf(number);
  }

  /** Counts an event if a rule refused or ended the flow, or if a rule on trial would refuse it. */
  count({ kind, refusal, end, rule, trialRule }: FlowEvent): void {
    const isTrial = kind === 'would-refuse';
    if (!isTrial && refusal !== 'rule' && end !== 'rule') return;
    const name = this.nameOf(isTrial ? trialRule : rule);
    if (name === undefined) return;
    const counts = this.#refusals[isTrial ? 'trial' : 'enforced'];
    const count = counts.get(name) ?? 0;
    counts.delete(name);
    counts.set(name, count + 1);
    if (counts.size > COUNTED_RULES_MAX) counts.delete(counts.keys().next().value ?? '');
  }

  /** Returns the counters of the rules that refused a flow most recently. */
  refusals(): RuleRefusals[] {
    return (['enforced', 'trial'] as const).flatMap((mode) =>
      Array.from(this.#refusals[mode], ([rule, count]) => ({ rule, mode, count })),
    );
  }

  /** Returns the data plane commands for the changes of the assignments since the last call. */
  changes(): DataPlaneCommand[] {
    const { services, networks } = this.#known;
    const hasEndpoints = ({ id }: ServiceAssignment): boolean =>
      this.#view.ofService(id)[Symbol.iterator]().next().done !== true;
    const isSame = services === this.#assigned && networks === this.#book.networks;
    if (isSame && this.#removed.every(hasEndpoints)) return [];
    const { removed, added } = listChanges(this.#assigned, services);
    const ids = new Set(added.map(({ id }) => id));
    this.#removed = [...this.#removed, ...removed]
      .filter((service) => !ids.has(service.id) && hasEndpoints(service))
      // Another service may get the VIPs.
      .map(({ ingressVip: _v4, ingressVip6: _v6, http: _http, ...service }) => ({
        ...service,
        vips: [],
      }));
    this.#assigned = services;
    this.#book = new RuleBook([...services, ...this.#removed], networks);
    const change = this.#compiler.change(this.#book);
    return change === undefined ? [] : [{ kind: 'changeRules', change }];
  }
}
