import type { Log } from '../../../core/capabilities.ts';
import { parseIpv4, parseMac } from '../../../core/net/address.ts';
import { parseIp, parseIpv6 } from '../../../core/net/ip.ts';
import { shortId } from '../../../core/phrases.ts';
import { Serial } from '../../../core/serial.ts';
import { close } from '../../../io/linux/ffi.ts';
import {
  clearContainer,
  type NameRedirect,
  redirectNames,
  setUpContainer,
  setUpUdpReplies,
} from '../../../io/nftables/container-rules.ts';
import { readInterfaces } from '../../../io/routing/kernel-tables.ts';
import { deleteLink, getLink, listLinks, setLink } from '../../../io/routing/links.ts';
import { setUpMulticast } from '../../../io/routing/multicast-interface.ts';
import { searchOrder } from '../../../node/dns/search-order.ts';
import type { EndpointState } from '../../../node/gossip/announcements.ts';
import { GSO_BYTES_MAX } from '../../../node/host-network/port-tap.ts';
import type {
  EndpointOwner,
  EndpointPlace,
  EndpointPorts,
  OpenedPort,
} from '../../../node/tasks/endpoint-ports.ts';
import type { NetworkAssignment, TaskAssignment } from '../../../protocol/session-protocol.ts';
import { type EndpointDevices, isEndpointDevice } from '../driver/driver-deps.ts';
import type { EngineEndpointRecord } from '../driver/driver-records.ts';
import type { ContainerResolvers } from './container-resolvers.ts';
import { LinkEvents } from './link-events.ts';

export interface ContainerEndpointsDeps {
  readonly log: Log;
  readonly ports: EndpointPorts;
  readonly mtuBytes: (network: NetworkAssignment) => number;
  readonly task: (taskId: string) => TaskAssignment | undefined;
  /** Returns the load-balancing state in which to announce a task's new endpoint. */
  readonly taskState: (taskId: string) => EndpointState;
  /** Translates a path of the engine's mount namespace. Throws if the engine is unreachable. */
  readonly enginePath: (path: string) => string;
  readonly resolvers: ContainerResolvers;
}

interface Endpoint {
  record: EngineEndpointRecord;
  readonly network: NetworkAssignment;
  readonly port: OpenedPort;
  /** Path of the container's network namespace, as the engine sees the path. */
  readonly sandboxKey: string;
  ownerId: string;
  /** Queue that serializes the operations in the endpoint's network namespace. */
  readonly work: Serial;
  /** Name of the interface in its container. Undefined until the container is set up. */
  name: string | undefined;
  /** Selection of the redirected queries, as JSON, when the rules were last written. */
  redirected: string | undefined;
  readonly closed: AbortController;
}

/** Switch port that is created before the engine names the endpoint's container. */
interface Prepared {
  readonly record: EngineEndpointRecord;
  readonly port: Promise<OpenedPort>;
}

/** Timeout for the engine to move an interface. Long, as it creates the container meanwhile. */
const MOVE_TIMEOUT_MS = 300_000;

/**
 * Interfaces of containers. Each is created in the host's namespace, and Docker moves it. Once it
 * is up in the container, this class adds the configuration that Docker omits.
 */
export class ContainerEndpoints implements EndpointDevices {
  readonly #deps: ContainerEndpointsDeps;
  readonly #links: LinkEvents;
  /** Open endpoints by Docker's id. BOUNDED by Docker's endpoints. */
  readonly #endpoints = new Map<string, Endpoint>();
  /** Switch ports of prepared endpoints by Docker's id. BOUNDED by Docker's endpoints. */
  readonly #prepared = new Map<string, Prepared>();

  constructor(deps: ContainerEndpointsDeps) {
    this.#deps = deps;
    this.#links = new LinkEvents(deps.log);
  }

  prepare(record: EngineEndpointRecord, network: NetworkAssignment): void {
    if (this.#prepared.has(record.id) || this.#endpoints.has(record.id)) return;
    const port = this.#openPort(record, network);
    port.catch(() => {}); // `open` reports the failure.
    this.#prepared.set(record.id, { record, port });
  }

  async open(record: EngineEndpointRecord, network: NetworkAssignment): Promise<void> {
    const prepared = this.#prepared.get(record.id);
    this.#prepared.delete(record.id);
    const port = await (prepared?.port ?? this.#openPort(record, network));
    const owner = ownerOf(record);
    if (prepared !== undefined) this.#deps.ports.transfer(ownerOf(prepared.record).named.id, owner);
    const endpoint = this.#register(record, network, port);
    this.#updateResolver(endpoint); // A task asks weft from its first instruction on.
    this.#announce(record, owner.named.id);
    void this.#whenMoved(endpoint);
  }

  async #openPort(record: EngineEndpointRecord, network: NetworkAssignment): Promise<OpenedPort> {
    const { ports, mtuBytes } = this.#deps;
    const port = await ports.open(ownerOf(record), placeOf(record, network));
    try {
      await setLink(record.device, { mtuBytes: mtuBytes(network), gsoMaxBytes: GSO_BYTES_MAX });
      return port;
    } catch (error) {
      await this.#discardPort(record, port);
      throw error;
    }
  }

  async #discardPort(record: EngineEndpointRecord, port: OpenedPort): Promise<void> {
    const { clusterId, address } = record;
    port.release();
    await this.#deps.ports.close(ownerOf(record).named.id, clusterId, parseIpv4(address));
  }

  async reopen(record: EngineEndpointRecord, network: NetworkAssignment): Promise<boolean> {
    if (this.#endpoints.has(record.id)) return true;
    const { ports } = this.#deps;
    const owner = ownerOf(record);
    const place = placeOf(record, network);
    let port = await ports.adopt(owner, place);
    if (port === undefined) {
      const found = await this.#find(record);
      if (found === undefined) return false;
      port = await ports.open(owner, { ...place, ...found });
    }
    const endpoint = this.#register(record, network, port);
    // The rules survive a restart. Those of an earlier weft would return its own queries to it.
    if ((record.containerId ?? record.dnsServers) === undefined) this.#setResolver(endpoint, []);
    else this.#updateResolver(endpoint);
    this.#announce(record, owner.named.id);
    const refresh = async (): Promise<void> => {
      if (endpoint.closed.signal.aborted) return;
      this.#setUp(endpoint);
      await endpoint.work.idle;
    };
    if ((await getLink(record.device)) !== undefined) void this.#whenMoved(endpoint);
    else ports.refreshLater(refresh);
    return true;
  }

  isOpen(endpointId: string): boolean {
    return this.#endpoints.has(endpointId);
  }

  describe(record: EngineEndpointRecord): void {
    const endpoint = this.#endpoints.get(record.id);
    if (endpoint === undefined) return;
    const { ports } = this.#deps;
    const owner = ownerOf(record);
    endpoint.record = record;
    if (endpoint.ownerId !== owner.named.id) ports.transfer(endpoint.ownerId, owner);
    else if (!record.isTask) ports.describe(owner);
    endpoint.ownerId = owner.named.id;
    this.#setNames(endpoint);
  }

  /** The short ID is a container's host name, unless its spec has one. */
  #setNames({ ownerId, record }: Endpoint): void {
    const { clusterId, address, containerId, names } = record;
    const all = containerId === undefined ? names : [...names, shortId(containerId)];
    this.#deps.ports.setEndpointNames(ownerId, clusterId, parseIpv4(address), all);
  }

  settle(endpointId: string): void {
    const endpoint = this.#endpoints.get(endpointId);
    if (endpoint === undefined) return;
    const queries = this.#queriesOf(endpoint);
    if (!isSetUp(endpoint)) this.#setUp(endpoint);
    else if (endpoint.redirected === JSON.stringify(queries)) this.#updateResolver(endpoint);
    else void this.#run(endpoint, (path, name) => this.#redirect(path, endpoint, name));
  }

  async close(endpointId: string, isPermanent = false): Promise<void> {
    const prepared = this.#prepared.get(endpointId);
    if (prepared !== undefined) {
      this.#prepared.delete(endpointId);
      const port = await prepared.port.catch(() => undefined);
      if (port !== undefined) await this.#discardPort(prepared.record, port);
    }
    const endpoint = this.#endpoints.get(endpointId);
    if (endpoint === undefined) return;
    this.#endpoints.delete(endpointId);
    endpoint.closed.abort();
    this.#deps.resolvers.set(parseIpv4(endpoint.record.address), undefined);
    this.#deps.resolvers.setSandbox(endpoint.record, undefined);
    await this.#clear(endpoint);
    if (isPermanent) endpoint.port.release();
    const { clusterId, address } = endpoint.record;
    await this.#deps.ports.close(endpoint.ownerId, clusterId, parseIpv4(address));
  }

  async remove(device: string): Promise<void> {
    await deleteLink(device);
  }

  async devices(): Promise<readonly string[]> {
    const links = await listLinks();
    return links.map(({ name }) => name).filter(isEndpointDevice);
  }

  /** Cancels pending setups, and leaves the interfaces in place for the next agent. */
  detach(): void {
    for (const { closed } of this.#endpoints.values()) closed.abort();
    this.#endpoints.clear();
    this.#prepared.clear();
  }

  /**
   * Announces an endpoint while the engine still creates the container, so that replies to its
   * first packets have a route. That is safe, because only backends receive unsolicited flows.
   */
  #announce({ isTask }: EngineEndpointRecord, ownerId: string): void {
    this.#deps.ports.announce(ownerId, isTask ? this.#deps.taskState(ownerId) : 'active');
  }

  #register(record: EngineEndpointRecord, network: NetworkAssignment, port: OpenedPort): Endpoint {
    const endpoint: Endpoint = {
      record,
      network,
      port,
      sandboxKey: record.sandboxKey ?? '',
      ownerId: ownerOf(record).named.id,
      work: new Serial(),
      name: undefined,
      closed: new AbortController(),
      redirected: undefined,
    };
    this.#endpoints.set(record.id, endpoint);
    this.#deps.resolvers.setSandbox(record, record.sandboxKey);
    this.#setNames(endpoint);
    return endpoint;
  }

  /** Finds the namespace and name of a moved TAP. A veth's other end stays on the host. */
  async #find({
    sandboxKey,
    mac,
  }: EngineEndpointRecord): Promise<Pick<EndpointPlace, 'netnsPath' | 'device'> | undefined> {
    if (sandboxKey === undefined) return undefined;
    try {
      const netnsPath = this.#deps.enginePath(sandboxKey);
      const link = (await readInterfaces(netnsPath)).find((one) => one.mac === mac);
      return link && { netnsPath, device: link.name };
    } catch (error) {
      this.#deps.log.debug(
        { sandboxKey, error: String(error) },
        'cannot reach the network namespace of a container',
      );
      return undefined;
    }
  }

  async #whenMoved(endpoint: Endpoint): Promise<void> {
    const { mac, device } = endpoint.record;
    const signal = AbortSignal.any([endpoint.closed.signal, AbortSignal.timeout(MOVE_TIMEOUT_MS)]);
    const isMoved = await this.#links.wait(
      (link) => link.isUp && link.name !== device && link.mac === mac,
      signal,
    );
    if (isMoved && !isSetUp(endpoint)) this.#setUp(endpoint);
  }

  #setUp(endpoint: Endpoint): void {
    void this.#run(endpoint, async (path, name) => {
      const { record, network, port, closed } = endpoint;
      if (isSetUp(endpoint) || closed.signal.aborted || name === record.device) return;
      await setUpContainer(path, {
        name,
        hasManyQueues: port.hasManyQueues,
        ...addressesOf(record, network),
      });
      endpoint.name = name;
      await this.#redirect(path, endpoint, name);
      if (network.multicast) await setUpMulticast(path, name, record.address6 !== undefined);
      await setUpUdpReplies(path, { name, ...addressesOf(record, network) }, network);
    });
  }

  /** Redirects DNS queries in a container to the gateway of its first network. */
  async #redirect(path: string, endpoint: Endpoint, device: string): Promise<void> {
    const queries = this.#queriesOf(endpoint);
    this.#updateResolver(endpoint);
    if (queries === undefined || this.#inSandbox(endpoint.record.sandboxKey)[0] !== endpoint)
      return;
    const ofEngine = endpoint.record.isTask
      ? []
      : (this.#deps.resolvers.upstreams()?.servers ?? []);
    await redirectNames(path, {
      queries,
      upstreams: [...ofEngine, ...this.#serversOf(endpoint).map(parseIp)],
      device,
      ...addressesOf(endpoint.record, endpoint.network),
    });
    endpoint.redirected = JSON.stringify(queries);
  }

  /** Selects the DNS queries to redirect in an endpoint's container. */
  #queriesOf(endpoint: Endpoint): NameRedirect['queries'] | undefined {
    const { record } = endpoint;
    const servers = this.#serversOf(endpoint);
    const upstreams = this.#deps.resolvers.upstreams();
    if (upstreams === undefined) return undefined;
    // A task's resolv.conf names weft. Programs such as nginx are often told 127.0.0.11 instead.
    if (record.isTask) return 'container';
    if (servers.length > 0) return servers.map(parseIp);
    // Some engines' fix of CVE-2024-29018 forwards nothing from internal networks, not even to weft.
    const isInternal = this.#inSandbox(record.sandboxKey).every(({ network }) => network.internal);
    // With 'container', outside names go to the engine's upstreams. To apply `dns-upstream`, weft
    // catches the engine's forwarded queries instead, where it can.
    const staysBehind = this.#deps.resolvers.hasOwnUpstreams && !upstreams.isHostAsked;
    return staysBehind && !isInternal ? upstreams.servers : 'container';
  }

  /** Lets weft's DNS server ask the servers that the redirection bypasses. */
  #updateResolver(endpoint: Endpoint): void {
    const forwardsToWeft = endpoint.record.isTask || this.#queriesOf(endpoint) !== 'container';
    this.#setResolver(endpoint, forwardsToWeft ? this.#serversOf(endpoint) : undefined);
  }

  #setResolver(
    { ownerId, record, closed }: Endpoint,
    upstreams: readonly string[] | undefined,
  ): void {
    if (closed.signal.aborted) return; // The address may already be another client's.
    const { sandboxKey = '', address, containerId = ownerId } = record;
    const resolver = { containerId, sandboxKey, ...(upstreams && { upstreams }) };
    this.#deps.resolvers.set(parseIpv4(address), resolver);
  }

  /** Returns the name servers that the user has given to a container or to its service. */
  #serversOf({ ownerId, record }: Endpoint): readonly string[] {
    return record.dnsServers ?? this.#deps.task(ownerId)?.container?.dns?.nameservers ?? [];
  }

  /**
   * Removes an endpoint's settings from its container, which may keep running, also after a failed
   * setup. Does nothing if the interface is in the host's namespace.
   */
  async #clear(endpoint: Endpoint): Promise<void> {
    await this.#run(endpoint, async (path, name) => {
      const { record, network } = endpoint;
      if (name === record.device) return;
      await clearContainer(path, addressesOf(record, network));
      const next = this.#inSandbox(record.sandboxKey).find(isSetUp);
      if (next?.name !== undefined) await this.#redirect(path, next, next.name);
      else if (this.#deps.resolvers.upstreams() !== undefined) await redirectNames(path, undefined);
    });
  }

  /** Returns the endpoints of a container, in the order in which its lookups search their networks. */
  #inSandbox(sandboxKey: string | undefined): readonly Endpoint[] {
    const all = [...this.#endpoints.values()].filter(
      ({ record }) => sandboxKey !== undefined && record.sandboxKey === sandboxKey,
    );
    const compare = searchOrder(
      this.#deps.task(all.find(({ record }) => record.isTask)?.ownerId ?? ''),
    );
    return all.sort((a, b) => compare(a.network, b.network));
  }

  /**
   * Queues an operation in the interface's namespace, unless that is gone. Resolves once the
   * namespace is open, so the endpoint may close before the operation runs.
   */
  async #run(
    endpoint: Endpoint,
    act: (netnsPath: string, device: string) => Promise<void>,
  ): Promise<void> {
    const finding = endpoint.port
      .find(() => this.#deps.enginePath(endpoint.sandboxKey))
      .catch(() => undefined);
    endpoint.work
      .run(async () => {
        const found = await finding;
        if (found === undefined) return;
        const { netnsFd, name } = found;
        await act(`/proc/${process.pid}/fd/${netnsFd}`, name).finally(() => close(netnsFd));
      })
      .catch((error: unknown) => {
        if (endpoint.closed.signal.aborted) return; // The container exited during its setup.
        const fields = { endpoint: endpoint.record.id, error: String(error) };
        this.#deps.log.warn(fields, 'a container could not be set up');
      });
    await finding;
  }
}

function isSetUp({ name }: Endpoint): boolean {
  return name !== undefined;
}

function ownerOf({ id, owner }: EngineEndpointRecord): EndpointOwner {
  if (owner === undefined) {
    return { named: { id, name: id }, serviceId: '', mayJoin: true, names: [] };
  }
  const { aliases, name, serviceId, mayJoin = false, names } = owner;
  return { named: { id: owner.id, name, aliases }, serviceId, mayJoin, names };
}

function placeOf(record: EngineEndpointRecord, network: NetworkAssignment): EndpointPlace {
  const { address, address6, mac, device } = record;
  return {
    network,
    address: parseIpv4(address),
    ...(address6 === undefined ? {} : { address6: parseIpv6(address6) }),
    mac: parseMac(mac),
    netnsPath: undefined,
    device,
    keptAs: `tap ${device}`,
  };
}

function addressesOf(
  { address, address6 }: EngineEndpointRecord,
  { gateway, gateway6 }: NetworkAssignment,
) {
  return {
    address: parseIpv4(address),
    gateway: parseIpv4(gateway),
    ...(address6 === undefined || gateway6 === undefined
      ? {}
      : { address6: parseIpv6(address6), gateway6: parseIpv6(gateway6) }),
  };
}
