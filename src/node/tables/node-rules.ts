import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import type { ServiceAssignment } from '../../manager/protocol/session-protocol.ts';
import { RuleBook } from '../../rules/rule-book.ts';
import { RuleCompiler } from '../../rules/rule-compiler.ts';
import { RuleNames } from '../../rules/rule-names.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { EndpointIndex } from './endpoint-index.ts';

/** Traffic rules of this node, from its assignments. */
export class NodeRules {
  readonly #known: Pick<AssignmentCache, 'networks' | 'services'>;
  readonly #view: Pick<EndpointIndex, 'ofService'>;
  readonly #names = new RuleNames();
  readonly #compiler = new RuleCompiler(this.#names);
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

  /** Returns the data plane commands for the changes of the assignments since the last call. */
  changes(): DataPlaneCommand[] {
    const { services, networks } = this.#known;
    const hasEndpoints = ({ id }: ServiceAssignment): boolean =>
      this.#view.ofService(id)[Symbol.iterator]().next().done !== true;
    const isSame = services === this.#assigned && networks === this.#book.networks;
    if (isSame && this.#removed.every(hasEndpoints)) return [];
    const ids = new Set(services.map(({ id }) => id));
    this.#removed = [...this.#removed, ...this.#assigned]
      .filter((service) => !ids.has(service.id) && hasEndpoints(service))
      .map((service) => ({ ...service, vips: [] })); // Another service may get these VIPs.
    this.#assigned = services;
    this.#book = new RuleBook([...services, ...this.#removed], networks);
    const change = this.#compiler.change(this.#book);
    return change === undefined ? [] : [{ kind: 'changeRules', change }];
  }
}
