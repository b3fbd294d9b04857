import { isSameJson } from '../../core/json-values.ts';
import { listChanges, Selection } from '../../core/list-changes.ts';
import { parseIp } from '../../core/net/ip.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import {
  defaultRuleOf,
  hasTrial,
  type NamedRule,
  type RuleBook,
  type RuledNetwork,
  type RuledService,
  subnetsOf,
} from './rule-book.ts';
import type { RuleNames } from './rule-names.ts';
import type { NetworkEntry, NumberedRule, RuleChange, ServiceEntry } from './rule-table.ts';

const NO_RULES: Pick<RuleBook, 'services' | 'networks'> = { services: [], networks: [] };

/** Producer of the changes that bring the packet threads' tables to a {@link RuleBook}. */
export class RuleCompiler {
  readonly #names: RuleNames;
  readonly #ruled = new Selection<RuledService>(({ rules }) => rules !== undefined);
  /** Services in a stack, whose rules depend on the names of other services. */
  readonly #relative = new Selection<RuledService>(({ rules }) => rules?.stack !== undefined);
  readonly #denying = new Selection<RuledNetwork>((one) => one.denyByDefault !== undefined);
  #services: readonly RuledService[] = [];
  /** Entries that the packet threads have, by service. The map is BOUNDED by the size of the book. */
  readonly #sent = new Map<string, ServiceEntry>();
  #networkNames: ReadonlyMap<string, string> = new Map();
  #networks: readonly NetworkEntry[] = [];
  #assignedNetworks: readonly RuledNetwork[] = [];

  constructor(names: RuleNames) {
    this.#names = names;
  }

  /** Returns the change since the last call, or undefined if the tables need none. */
  change(book: RuleBook): RuleChange | undefined {
    const hasRules =
      this.#ruled.of(book.services).length + this.#denying.of(book.networks).length > 0;
    const { services, networks } = hasRules ? book : NO_RULES;
    const { removed, added } = listChanges(this.#services, services);
    this.#services = services;
    const addedIds = new Set(added.map(({ id }) => id));
    const removedServices = removed.map(({ id }) => id).filter((id) => !addedIds.has(id));
    const hasNewNames =
      networks !== this.#assignedNetworks ||
      removedServices.length > 0 ||
      added.some(({ id }) => !this.#sent.has(id));
    for (const id of removedServices) this.#sent.delete(id);
    const networksPart = this.#changeNetworks(networks);
    const relative = hasNewNames ? this.#relative.of(services) : [];
    const changed = [...new Set([...added, ...relative])]
      .map((service) => this.#serviceEntry(book, service))
      .filter((entry) => !isSameJson(this.#sent.get(entry.id), entry));
    for (const entry of changed) this.#sent.set(entry.id, entry);
    if (changed.length + removedServices.length === 0 && networksPart.networks === undefined) {
      return undefined;
    }
    this.#names.trim(() => this.#numbers());
    return { services: changed, removedServices, ...networksPart };
  }

  #changeNetworks(assigned: readonly RuledNetwork[]): Pick<RuleChange, 'networks'> {
    if (assigned === this.#assignedNetworks) return {};
    const before = this.#networks;
    this.#assignedNetworks = assigned;
    this.#networkNames = new Map(assigned.map(({ id, name }) => [id, name]));
    this.#networks = assigned.map((network) => this.#networkEntry(network));
    return isSameJson(before, this.#networks) ? {} : { networks: this.#networks };
  }

  #serviceEntry(book: RuleBook, service: RuledService): ServiceEntry {
    const { id, name, names = [], vips = [], ingressVip, ingressVip6, http } = service;
    const published = [ingressVip ?? [], ingressVip6 ?? [], http?.vip ?? []].flat();
    const internal = vips.flatMap(({ address, address6 }) => [address, address6 ?? []].flat());
    const [served] = published.length > 0 ? book.networksOf(service) : [];
    const numbered = (rules: readonly NamedRule[]) => rules.map((rule) => this.#numbered(rule));
    return {
      id,
      name,
      networks: names.flatMap(({ networkId }) => this.#networkNames.get(networkId) ?? []),
      vips: [...internal, ...published].map(parseIp),
      ...(served && { publishedVni: served.vni }),
      enforced: numbered(book.rulesOf(service, 'enforced')),
      ...(hasTrial(service) ? { trial: numbered(book.rulesOf(service, 'trial')) } : {}),
    };
  }

  #networkEntry(network: RuledNetwork): NetworkEntry {
    const { vni, name, ingress } = network;
    const { hasOutsideClients } = traitsOf(network);
    const enforced = defaultRuleOf(network, 'enforced');
    const trial = defaultRuleOf(network, 'trial');
    return {
      vni,
      name,
      subnets: subnetsOf(network),
      ingress,
      ...(hasOutsideClients && { hasOutsideClients }),
      ...(enforced && { enforced: this.#numbered(enforced) }),
      ...(trial && { trial: this.#numbered(trial) }),
    };
  }

  #numbered({ name, entry: _entry, ...rule }: NamedRule): NumberedRule {
    return { ...rule, number: this.#names.numberOf(name) };
  }

  #numbers(): Set<number> {
    const rules = [...this.#sent.values(), ...this.#networks].flatMap(
      ({ enforced = [], trial = [] }) => [enforced, trial].flat(),
    );
    return new Set(rules.map(({ number }) => number));
  }
}
