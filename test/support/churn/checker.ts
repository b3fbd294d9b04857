import type { EndpointReport } from '../../../src/protocol/messages/diagnostic-messages.ts';
import type { ClusterFacts, HostFact, LeaseFact, NamespaceFact } from './facts.ts';
import { isAlive, type TrueEnd, trueEnds } from './truth.ts';

/** Maximum number of spare leases per node and network. More count as a leak. */
const SPARES_MAX = 8;
/**
 * Policy routing rule that sends replies out through the network of the request. Each endpoint has
 * its own routing table.
 */
const OVERLAY_RULE = /^from (\S+) lookup 4[78]\d\d$/;

/**
 * State of each host's network namespace before the test's containers start, by host name. This
 * state must not change.
 */
export type Baseline = ReadonlyMap<string, NamespaceFact>;

/**
 * Compares the containers that the engines report with weft's state. Finds missing state and
 * leftovers of removed containers.
 *
 * @param baseline - Initial namespace state, by host name.
 * @returns one message for each difference
 */
export function differences(facts: ClusterFacts, baseline: Baseline): string[] {
  const ends = trueEnds(facts);
  return [
    ...facts.hosts.flatMap((host) => endpointDifferences(host, ends)),
    ...facts.hosts.flatMap((host) => namespaceDifferences(host, ends)),
    ...facts.hosts.flatMap((host) => hostDifferences(host, ends, baseline.get(host.name))),
    ...facts.hosts.flatMap((host) => nameDifferences(host, facts, ends)),
    ...leaseDifferences(facts.leases, addressesOf(facts.hosts)),
  ];
}

/** Compares one host's endpoint table with the containers of all engines. */
function endpointDifferences({ name, endpoints }: HostFact, ends: readonly TrueEnd[]): string[] {
  const known = new Map(endpoints.map((one) => [`${one.network} ${one.taskId}`, one]));
  const found: string[] = [];
  if (known.size < endpoints.length)
    found.push(`${name}: a container has two endpoints on a network`);
  for (const end of ends) {
    const key = `${end.network} ${end.container.id}`;
    const endpoint = known.get(key);
    known.delete(key);
    if (endpoint === undefined) found.push(`${name}: no endpoint of ${nameOf(end)}`);
    else found.push(...endpointFaults(end, endpoint).map((text) => `${name}: ${text}`));
  }
  for (const { network, address, task, node } of known.values()) {
    found.push(
      `${name}: endpoint ${address} of ${task} on ${network}, node ${node}, has no container`,
    );
  }
  return found;
}

function endpointFaults(end: TrueEnd, endpoint: EndpointReport): string[] {
  const { host, address, address6, mac, service = '', serves } = end;
  const state = serves ? ['active'] : ['warm', 'draining'];
  const expected: readonly [string, string, readonly (string | undefined)[]][] = [
    ['node', endpoint.node, [host]],
    ['address', endpoint.address, [address]],
    ['IPv6 address', endpoint.address6 ?? '', [address6]],
    ['MAC', endpoint.mac, [mac]],
    ['service', endpoint.service, [service]],
    // The state matters only for load balancing, so an endpoint without a service may have any
    // state.
    ['state', endpoint.state, service === '' ? [undefined] : state],
  ];
  return expected
    .filter(([, value, wanted]) => !wanted.includes(value) && !wanted.includes(undefined))
    .map(([what, value, wanted]) => {
      return `endpoint of ${nameOf(end)}: its ${what} is ${value}, expected ${wanted.join(' or ')}`;
    });
}

/** Checks the interfaces, routing rules and nftables table in each container namespace of a host. */
function namespaceDifferences(host: HostFact, ends: readonly TrueEnd[]): string[] {
  return host.containers.filter(isAlive).flatMap(({ id, name }) => {
    const found = host.namespaces.get(id);
    if (found === undefined) return [`${host.name}: ${name} has no namespace`];
    const own = ends.filter(({ container }) => container.id === id);
    const reports = host.endpoints.filter(({ taskId }) => taskId === id);
    return containerFaults(found, own, reports).map((text) => `${host.name}: ${name} has ${text}`);
  });
}

function containerFaults(
  { interfaces, table, rules }: NamespaceFact,
  own: readonly TrueEnd[],
  endpoints: readonly EndpointReport[],
): string[] {
  const found: string[] = [];
  const ours = rules.filter((rule) => OVERLAY_RULE.test(rule));
  const sources = ours.map((rule) => OVERLAY_RULE.exec(rule)?.[1]);
  for (const { address, address6, mac } of endpoints) {
    const link = interfaces.find(({ addresses }) => addresses.includes(address));
    if (link === undefined) found.push(`no interface with ${address}`);
    else if (link.mac !== mac)
      found.push(`${address} on an interface with ${link.mac}, expected ${mac}`);
    else if (address6 !== undefined && !link.addresses.includes(address6)) {
      found.push(`no ${address6} on ${link.name}`);
    }
    for (const one of [address, address6]) {
      if (one === undefined || sources.includes(one)) continue;
      found.push(`no routing rule for source address ${one}`);
    }
  }
  const expected = endpoints.flatMap(({ address, address6 }) => [address, address6]);
  for (const [index, rule] of ours.entries()) {
    if (expected.includes(sources[index])) continue;
    found.push(`the rule "${rule}" for an address that it does not hold`);
  }
  if (interfaces.length > own.length)
    found.push(`${interfaces.length} interfaces, expected ${own.length}`);
  if (own.length === 0 && table.length > 0)
    found.push('the table inet weft, but no network of weft');
  return found;
}

/**
 * Checks a host's switch port count and compares its namespace with the baseline. Containers must
 * leave nothing in that namespace.
 */
function hostDifferences(
  host: HostFact,
  ends: readonly TrueEnd[],
  before?: NamespaceFact,
): string[] {
  const { name, namespace, ports } = host;
  const found: string[] = [];
  const own = ends.filter((end) => end.host === name).length;
  if (ports !== own) found.push(`${name}: its switch has ${ports} ports, expected ${own}`);
  const hostEnds = namespace?.hostEnds?.length ?? 2 * own;
  if (hostEnds !== 2 * own)
    found.push(`${name}: ${hostEnds} veth ends and TAPs, expected ${2 * own}`);
  const lists = (fact: NamespaceFact | undefined): Record<string, readonly string[]> => ({
    interface: (fact?.interfaces ?? []).map((link) => link.name),
    'line of nftables': fact?.table ?? [],
    rule: fact?.rules ?? [],
    route: fact?.routes ?? [],
  });
  const [now, then] = [lists(namespace), lists(before)];
  for (const [what, values] of Object.entries(now)) {
    const old = then[what] ?? [];
    found.push(...without(values, old).map((value) => `${name}: the ${what} ${value} is left`));
    found.push(...without(old, values).map((value) => `${name}: the ${what} ${value} is gone`));
  }
  return found;
}

/** Checks a host's DNS answers, including the answers for removed names. */
function nameDifferences(host: HostFact, facts: ClusterFacts, ends: readonly TrueEnd[]): string[] {
  const addresses = new Map(
    host.endpoints.map(({ network, taskId, address }) => [`${network} ${taskId}`, address]),
  );
  const expected = new Map<string, Set<string>>();
  const add = (network: string, name: string, address: string | undefined): void => {
    const key = `${network} ${name}`;
    const known = expected.get(key) ?? new Set();
    if (address !== undefined) known.add(address);
    expected.set(key, known);
  };
  for (const { network, container, names, service, serves } of ends) {
    const address = addresses.get(`${network} ${container.id}`);
    // A container's own names resolve even while the container is not an eligible backend.
    for (const name of names) add(network, name, address);
    if (service !== undefined && serves) add(network, `tasks.${service}`, address);
  }
  for (const { network, name, vip } of facts.services) add(network, name, vip);
  const found: string[] = [];
  for (const [network, answers] of host.names) {
    for (const [name, answer] of answers) {
      const wanted = [...(expected.get(`${network} ${name}`) ?? [])].sort();
      if (wanted.join() === answer.join()) continue;
      const [is, should] = [answer, wanted].map((list) => list.join(' ') || 'nothing');
      found.push(`${host.name}: ${name} on ${network} is ${is}, expected ${should}`);
    }
  }
  return found;
}

interface Address {
  readonly network: string;
  readonly host: string;
  readonly address: string;
}

/**
 * Returns the addresses of each host's local endpoints. {@link endpointDifferences} checks the
 * remote endpoints.
 */
function addressesOf(hosts: readonly HostFact[]): Address[] {
  return hosts.flatMap(({ name, endpoints }) =>
    endpoints
      .filter(({ node }) => node === name)
      .map(({ network, address }) => ({ network, host: name, address })),
  );
}

function leaseDifferences(leases: readonly LeaseFact[], used: readonly Address[]): string[] {
  const found: string[] = [];
  const keyOf = ({ network, address }: { network: string; address: string }) =>
    `${address} of ${network}`;
  const owners = new Map<string, Address>();
  for (const one of used) {
    const other = owners.get(keyOf(one));
    if (other !== undefined) found.push(`${keyOf(one)} is on ${other.host} and on ${one.host}`);
    owners.set(keyOf(one), one);
  }
  const spares = new Map<string, number>();
  for (const lease of leases) {
    const { network, host, spare } = lease;
    const owner = owners.get(keyOf(lease));
    owners.delete(keyOf(lease));
    if (owner !== undefined && owner.host !== host) {
      found.push(`${keyOf(lease)} is leased to ${host}, but on ${owner.host}`);
    }
    if (owner !== undefined) continue;
    if (!spare) found.push(`${keyOf(lease)} is leased to ${host}, but unused`);
    const key = `${host} on ${network}`;
    spares.set(key, (spares.get(key) ?? 0) + 1);
  }
  for (const [key, count] of spares) {
    if (count > SPARES_MAX)
      found.push(`${count} spare leases of ${key}, expected ${SPARES_MAX} at most`);
  }
  return [...found, ...[...owners.keys()].map((key) => `${key} is used without a lease`)];
}

function nameOf({ container, network, host }: TrueEnd): string {
  return `${container.name} of ${host} on ${network}`;
}

function without(values: readonly string[], others: readonly string[]): string[] {
  return values.filter((value) => !others.includes(value));
}
