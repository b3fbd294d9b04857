import { isSameJson } from '../../core/json-values.ts';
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

/** Entry that the packet threads have, with the inputs from which it was made. */
interface Sent {
  readonly service: RuledService;
  readonly entry: ServiceEntry;
  /** True if the entry depends on the names of other services, because the service is in a stack. */
  readonly isRelative: boolean;
}

/** Producer of the changes that bring the packet threads' tables to a {@link RuleBook}. */
export class RuleCompiler {
  readonly #names: RuleNames;
  /** Services that the packet threads have, by id. The map is BOUNDED by the size of the book. */
  #sent = new Map<string, Sent>();
  #networks: readonly NetworkEntry[] = [];
  #assignedNetworks: readonly RuledNetwork[] = [];

  constructor(names: RuleNames) {
    this.#names = names;
  }

  /** Returns the change since the last call, or undefined if the tables need none. */
  change(book: RuleBook): RuleChange | undefined {
    const { services, networks } = book.hasRules ? book : { services: [], networks: [] };
    const before = this.#sent;
    const hasNewNames =
      networks !== this.#assignedNetworks ||
      services.length !== before.size ||
      services.some(({ id }) => !before.has(id));
    const networkNames = new Map(networks.map(({ id, name }) => [id, name]));
    const changed: ServiceEntry[] = [];
    this.#sent = new Map();
    for (const service of services) {
      const known = before.get(service.id);
      const isCurrent = known?.service === service && !(hasNewNames && known.isRelative);
      const entry = isCurrent ? known.entry : this.#serviceEntry(book, service, networkNames);
      this.#sent.set(service.id, {
        service,
        entry,
        isRelative: service.rules?.stack !== undefined,
      });
      if (!isSameJson(known?.entry, entry)) changed.push(entry);
    }
    const removedServices = [...before.keys()].filter((id) => !this.#sent.has(id));
    const networksPart = this.#changeNetworks(networks);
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
    this.#networks = assigned.map((network) => this.#networkEntry(network));
    return isSameJson(before, this.#networks) ? {} : { networks: this.#networks };
  }

  #serviceEntry(
    book: RuleBook,
    service: RuledService,
    networkNames: ReadonlyMap<string, string>,
  ): ServiceEntry {
    const { id, name, names = [], vips = [], ingressVip, ingressVip6, http } = service;
    const published = [ingressVip ?? [], ingressVip6 ?? [], http?.vip ?? []].flat();
    const internal = vips.flatMap(({ address, address6 }) => [address, address6 ?? []].flat());
    const [served] = published.length > 0 ? book.networksOf(service) : [];
    const numbered = (rules: readonly NamedRule[]) => rules.map((rule) => this.#numbered(rule));
    return {
      id,
      name,
      networks: names.flatMap(({ networkId }) => networkNames.get(networkId) ?? []),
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
    const entries = [...this.#sent.values()].map(({ entry }) => entry);
    const rules = [...entries, ...this.#networks].flatMap(({ enforced = [], trial = [] }) =>
      [enforced, trial].flat(),
    );
    return new Set(rules.map(({ number }) => number));
  }
}
