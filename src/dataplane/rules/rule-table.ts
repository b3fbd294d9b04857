import { AddressMap } from '../../core/net/address-map.ts';
import { AddressWords } from '../../core/net/address-words.ts';
import type { IpCidr } from '../../core/net/cidr.ts';
import { STAND_IN_OCTET } from '../../core/net/client-stand-in.ts';
import type { Ip } from '../../core/net/ip.ts';
import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP, PROTO_UDP } from '../../core/net/packet.ts';
import { SubnetWords } from '../../core/net/subnet-map.ts';
import type { TrafficRule } from '../../protocol/options/traffic-rules.ts';

/** Rule as the control thread sends it to the packet threads. */
export interface NumberedRule extends TrafficRule {
  readonly number: number;
  readonly allows: boolean;
}

/** Service in a {@link RuleChange}. Each list of rules is in order of precedence. */
export interface ServiceEntry {
  readonly id: string;
  readonly name: string;
  /** Names of the networks to which the service is attached. */
  readonly networks: readonly string[];
  readonly vips: readonly Ip[];
  /** Network on which the tasks serve the published ports. Absent without such ports. */
  readonly publishedVni?: number;
  readonly enforced: readonly NumberedRule[];
  /** Absent if the service has no rules on trial. */
  readonly trial?: readonly NumberedRule[];
}

export interface NetworkEntry {
  readonly vni: number;
  readonly name: string;
  readonly subnets: readonly IpCidr[];
  readonly ingress: boolean;
  readonly hasOutsideClients?: true;
  /** Rule that applies after a service's rules. Absent on an open network. */
  readonly enforced?: NumberedRule;
  readonly trial?: NumberedRule;
}

export interface RuleChange {
  readonly services: readonly ServiceEntry[];
  readonly removedServices: readonly string[];
  /** All networks. Absent if no network has changed. */
  readonly networks?: readonly NetworkEntry[];
}

/** Addresses that weft gives to one kind of client. */
export interface AddressPool {
  /** Checks whether a rule for `subnet` means these clients. */
  covers(subnet: SubnetWords): boolean;
}

/** Flow as rules see it. The object is reused. */
export class RuleQuestion {
  /** Client on the flow's network, host of the cluster, or any other client. */
  kind: 'endpoint' | 'host' | 'outside' = 'outside';
  /** Service of the client, if the client has one. */
  service: CompiledService | undefined = undefined;
  /** Address of the client. For an endpoint, the IPv4 address. */
  readonly address: AddressWords = new AddressWords();
  /** IPv6 address of an endpoint. Equals `address` for every other client. */
  readonly address6: AddressWords = new AddressWords();
  /** Pool from which weft has given the client its address. Undefined for a client's own address. */
  pool: AddressPool | undefined = undefined;
  protocol = 0;
  port = 0;
}

/** Rule in a form that a packet thread matches without allocating. */
export class CompiledRule {
  readonly number: number;
  readonly allows: boolean;
  readonly #kind: TrafficRule['source']['kind'];
  readonly #name: string;
  readonly #subnet: SubnetWords | undefined;
  readonly #isWholeFamily: boolean;
  readonly #protocol: TrafficRule['protocol'];
  readonly #hasPorts: boolean;
  readonly #firstPort: number;
  readonly #lastPort: number;

  constructor({ number, allows, source, protocol, ports }: NumberedRule) {
    this.number = number;
    this.allows = allows;
    this.#kind = source.kind;
    this.#name = 'name' in source ? source.name : '';
    this.#subnet = source.kind === 'address' ? new SubnetWords(source.subnet) : undefined;
    this.#isWholeFamily = source.kind === 'address' && source.subnet.prefix === 0;
    this.#protocol = protocol;
    this.#hasPorts = ports !== undefined;
    this.#firstPort = ports?.[0] ?? 0;
    this.#lastPort = ports?.[1] ?? 0;
  }

  matches(flow: RuleQuestion, network: CompiledNetwork): boolean {
    return this.#matchesTraffic(flow) && this.#matchesClient(flow, network);
  }

  #matchesTraffic({ protocol, port }: RuleQuestion): boolean {
    if (this.#hasPorts && (port < this.#firstPort || port > this.#lastPort)) return false;
    switch (this.#protocol) {
      case 'tcp':
        return protocol === PROTO_TCP;
      case 'udp':
        return protocol === PROTO_UDP;
      case 'ping':
        return protocol === PROTO_ICMP || protocol === PROTO_ICMPV6;
      default:
        return !this.#hasPorts || protocol === PROTO_TCP || protocol === PROTO_UDP;
    }
  }

  #matchesClient(flow: RuleQuestion, network: CompiledNetwork): boolean {
    switch (this.#kind) {
      case 'service':
        return flow.service?.name === this.#name;
      case 'network':
        if (flow.kind !== 'endpoint') return false;
        return network.name === this.#name || flow.service?.networks.has(this.#name) === true;
      case 'address':
        return this.#matchesAddress(flow);
      case 'hosts':
        return flow.kind === 'host';
      case 'outside':
        return flow.kind !== 'endpoint';
      default:
        return this.#kind === 'any';
    }
  }

  #matchesAddress(flow: RuleQuestion): boolean {
    const subnet = this.#subnet;
    if (subnet === undefined) return false;
    if (!subnet.contains(flow.address) && !subnet.contains(flow.address6)) return false;
    if (this.#isWholeFamily && flow.kind !== 'endpoint') return true;
    // A rule for 10.0.0.0/8 means an office, not the clients that weft numbers from the same range.
    return flow.pool === undefined || flow.pool.covers(subnet);
  }
}

export class CompiledService {
  readonly name: string;
  readonly networks: ReadonlySet<string>;
  readonly vips: readonly Ip[];
  readonly publishedVni: number | undefined;
  readonly enforced: readonly CompiledRule[];
  /** The same array as `enforced` if the service has no rules on trial. */
  readonly trial: readonly CompiledRule[];

  constructor({ name, networks, vips, publishedVni, enforced, trial }: ServiceEntry) {
    this.name = name;
    this.networks = new Set(networks);
    this.vips = vips;
    this.publishedVni = publishedVni;
    this.enforced = enforced.map((rule) => new CompiledRule(rule));
    this.trial = trial?.map((rule) => new CompiledRule(rule)) ?? this.enforced;
  }

  get hasRules(): boolean {
    return this.enforced.length + this.trial.length > 0;
  }
}

export class CompiledNetwork implements AddressPool {
  readonly name: string;
  readonly enforced: CompiledRule | undefined;
  /** Also set if the network's default is enforced. */
  readonly trial: CompiledRule | undefined;
  readonly #subnet: SubnetWords | undefined;
  readonly #subnet6: SubnetWords | undefined;
  readonly #firstOctet: number;

  constructor({ name, subnets, enforced, trial }: NetworkEntry) {
    this.name = name;
    this.enforced = enforced && new CompiledRule(enforced);
    this.trial = trial && new CompiledRule(trial);
    [this.#subnet, this.#subnet6] = subnets.map((subnet) => new SubnetWords(subnet));
    const base = subnets[0]?.address;
    this.#firstOctet = typeof base === 'number' ? base >>> 24 : 0;
  }

  contains(address: AddressWords): boolean {
    return this.#subnet?.contains(address) === true || this.#subnet6?.contains(address) === true;
  }

  /** Gives an IPv4 address the subnet's first octet, if the address then lies in the subnet. */
  adopt(address: AddressWords): boolean {
    const given = address.w3;
    address.setIpv4((given & 0xff_ffff) | (this.#firstOctet << 24));
    if (this.contains(address)) return true;
    address.setIpv4(given);
    return false;
  }

  /** Checks whether `subnet` lies within a subnet of the network. */
  covers(subnet: SubnetWords): boolean {
    return this.#subnet?.covers(subnet) === true || this.#subnet6?.covers(subnet) === true;
  }

  /** Returns the rule that decides a flow on this network. A flow that no rule matches is allowed. */
  decide(
    flow: RuleQuestion,
    server: CompiledService | undefined,
    isTrial: boolean,
  ): CompiledRule | undefined {
    const rules = isTrial ? server?.trial : server?.enforced;
    for (let index = 0; rules !== undefined && index < rules.length; index += 1) {
      const rule = rules[index];
      if (rule?.matches(flow, this) === true) return rule;
    }
    return isTrial ? this.trial : this.enforced;
  }
}

/**
 * Traffic rules of one packet thread. Lookups allocate nothing. The table is BOUNDED by the number
 * of services and networks, and is empty while the cluster has no rules.
 */
export class RuleTable {
  readonly #services = new Map<string, CompiledService>();
  readonly #byVip = new AddressMap<CompiledService>();
  #networks: ReadonlyMap<number, CompiledNetwork> = new Map();
  #ingress: CompiledNetwork | undefined;
  /** VNIs of the networks whose clients count as outside, also of removed ones that are in use. */
  #outsideVnis: readonly number[] = [];

  get ingress(): CompiledNetwork | undefined {
    return this.#ingress;
  }

  get isEmpty(): boolean {
    return this.#networks.size === 0;
  }

  service(id: string): CompiledService | undefined {
    return this.#services.get(id);
  }

  serviceAt(vip: AddressWords): CompiledService | undefined {
    return this.#byVip.find(vip);
  }

  network(vni: number): CompiledNetwork | undefined {
    return this.#networks.get(vni);
  }

  /** Checks whether an address is on the ingress network, where each host has its address. */
  isOnIngress(address: AddressWords): boolean {
    return this.#ingress?.contains(address) === true;
  }

  /** Returns the VNI of the network that contains `address`, if its clients count as outside. */
  outsideVniOf(address: AddressWords): number | undefined {
    for (let index = 0; index < this.#outsideVnis.length; index += 1) {
      const vni = this.#outsideVnis[index] ?? 0;
      if (this.#networks.get(vni)?.contains(address) === true) return vni;
    }
    return undefined;
  }

  /** Turns a stand-in address into that of its client, which lies in `network` or the ingress network. */
  revealStandIn(address: AddressWords, network: CompiledNetwork): void {
    if (!address.isIpv4 || address.w3 >>> 24 !== STAND_IN_OCTET) return;
    if (!network.adopt(address)) this.#ingress?.adopt(address);
  }

  apply({ services, removedServices, networks }: RuleChange): void {
    for (const id of removedServices) this.#remove(id);
    for (const { id } of services) this.#remove(id);
    for (const entry of services) {
      const service = new CompiledService(entry);
      this.#services.set(entry.id, service);
      for (const vip of service.vips) this.#byVip.set(vip, service);
    }
    if (networks === undefined) return;
    this.#networks = new Map(networks.map((entry) => [entry.vni, new CompiledNetwork(entry)]));
    this.#ingress = this.#networks.get(networks.find(({ ingress }) => ingress)?.vni ?? 0);
    this.#outsideVnis = networks.filter((one) => one.hasOutsideClients).map(({ vni }) => vni);
  }

  #remove(id: string): void {
    for (const vip of this.#services.get(id)?.vips ?? []) this.#byVip.delete(vip);
    this.#services.delete(id);
  }
}
