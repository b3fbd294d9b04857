import { parseIpv4, parseMac } from '../../core/address.ts';
import type { Log } from '../../core/capabilities.ts';
import { type Ip, parseIp, parseIpv6 } from '../../core/ip.ts';
import { type EndpointDevices, isEndpointDevice } from '../../docker/driver-deps.ts';
import type { EngineEndpointRecord } from '../../docker/driver-records.ts';
import type { EngineUpstreams } from '../../io/docker/name-servers.ts';
import { clearContainer, redirectNames, setUpContainer } from '../../io/linux/container-rules.ts';
import { close } from '../../io/linux/ffi.ts';
import { IpCommand } from '../../io/linux/ip-command.ts';
import { LinkEvents } from '../../io/linux/link-events.ts';
import { openTapNamespace, releaseTap, tapName } from '../../io/linux/tap.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { GSO_BYTES_MAX } from '../host-network/port-tap.ts';
import type { EndpointState } from '../tables/announcements.ts';
import type {
  EndpointOwner,
  EndpointPlace,
  EndpointPorts,
  OpenedPort,
} from '../tasks/endpoint-ports.ts';
import type { ContainerResolvers } from './container-resolvers.ts';

/** What {@link ContainerEndpoints} works with. */
export interface ContainerEndpointsDeps {
  readonly log: Log;
  readonly ports: EndpointPorts;
  /** MTU of the interfaces on a network. */
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /** What a task's endpoint is announced as when it comes to be. */
  readonly taskState: (taskId: string) => EndpointState;
  /** A path of the engine's namespace of mounts, as one of this process. @throws {Error} if the engine is away */
  readonly enginePath: (path: string) => string;
  readonly resolvers: ContainerResolvers;
}

interface End {
  record: EngineEndpointRecord;
  readonly network: NetworkAssignment;
  readonly port: OpenedPort;
  /** Whose ends it is among. */
  ownerId: string;
  /** What is done in its namespace goes one after the other. */
  work: Promise<void>;
  isSetUp: boolean;
  /** Of its own container's name servers, if that names some. */
  servers: readonly Ip[] | undefined;
  /** Text of the upstream servers that the rules in its namespace are for. */
  redirected: string | undefined;
  readonly closed: AbortController;
}

/** How long the engine may take to move an interface to its container: it makes the container meanwhile. */
const MOVE_MS_MAX = 300_000;

/**
 * The host's side of containers' endpoints. A TAP is made in the host's namespace, from where the engine moves
 * it; when it is up in the container, what the engine leaves out is set up there.
 */
export class ContainerEndpoints implements EndpointDevices {
  readonly #deps: ContainerEndpointsDeps;
  readonly #links: LinkEvents;
  readonly #ip = new IpCommand();
  /** By the engine's id. BOUNDED by the endpoints of the engine. */
  readonly #ends = new Map<string, End>();

  constructor(deps: ContainerEndpointsDeps) {
    this.#deps = deps;
    this.#links = new LinkEvents(deps.log);
  }

  async open(record: EngineEndpointRecord, network: NetworkAssignment): Promise<void> {
    const { ports, mtuBytes } = this.#deps;
    const owner = ownerOf(record);
    const place = placeOf(record, network);
    const port = await ports.open(owner, place);
    try {
      await this.#ip.batch(undefined, [
        `link set ${record.device} mtu ${mtuBytes(network)} gso_max_size ${GSO_BYTES_MAX}`,
      ]);
    } catch (error) {
      await ports.close(owner.named.id, network.id, place.address);
      throw error;
    }
    const end = this.#note(record, network, port);
    this.#announce(record, owner.named.id);
    void this.#whenMoved(end);
  }

  async reopen(record: EngineEndpointRecord, network: NetworkAssignment): Promise<boolean> {
    if (this.#ends.has(record.id)) return true;
    const { ports } = this.#deps;
    const owner = ownerOf(record);
    const place = placeOf(record, network);
    let port = await ports.adopt(owner, place);
    if (port === undefined) {
      const found = await this.#find(record);
      if (found === undefined) return false;
      port = await ports.open(owner, { ...place, ...found });
    }
    const end = this.#note(record, network, port);
    this.#updateResolver(end); // before the first query: the rules of the last agent are in place
    ports.nameEnd(owner.named.id, network.id, place.address, record.names);
    this.#announce(record, owner.named.id);
    if (tapName(port.fd) === record.device) void this.#whenMoved(end);
    else this.#setUp(end);
    return true;
  }

  isOpen(endpointId: string): boolean {
    return this.#ends.has(endpointId);
  }

  describe(record: EngineEndpointRecord): void {
    const end = this.#ends.get(record.id);
    if (end === undefined) return;
    const { ports } = this.#deps;
    const owner = ownerOf(record);
    end.record = record;
    if (end.ownerId === owner.named.id) ports.describe(owner);
    else ports.handOver(end.ownerId, owner);
    end.ownerId = owner.named.id;
    ports.nameEnd(end.ownerId, record.clusterId, parseIpv4(record.address), record.names);
  }

  settle(endpointId: string, dnsServers: readonly string[]): void {
    const end = this.#ends.get(endpointId);
    if (end === undefined) return;
    end.servers = dnsServers.length === 0 ? undefined : dnsServers.map(parseIp);
    if (!end.isSetUp) this.#setUp(end);
    else if (end.redirected === JSON.stringify(this.#upstreamsOf(end))) this.#updateResolver(end);
    else this.#run(end, (path, name) => this.#redirect(path, end, name));
  }

  async close(endpointId: string, isForGood = false): Promise<void> {
    const end = this.#ends.get(endpointId);
    if (end === undefined) return;
    this.#ends.delete(endpointId);
    end.closed.abort();
    this.#deps.resolvers.set(parseIpv4(end.record.address), undefined);
    this.#clear(end);
    if (isForGood) releaseTap(end.port.fd);
    const { clusterId, address } = end.record;
    await this.#deps.ports.close(end.ownerId, clusterId, parseIpv4(address));
  }

  async remove(device: string): Promise<void> {
    if (!(await this.devices()).includes(device)) return;
    // It may be on its way back from its container, and gone with that.
    await this.#ip.batch(undefined, [`link delete ${device}`]).catch((error: unknown) => {
      this.#deps.log.debug({ device, error: String(error) }, 'a TAP went by itself');
    });
  }

  async devices(): Promise<readonly string[]> {
    const links = await this.#ip.interfaces();
    return links.map(({ name }) => name).filter(isEndpointDevice);
  }

  /** Waits for nothing any more. Interfaces stay as they are, for the next agent. */
  letGo(): void {
    for (const { closed } of this.#ends.values()) closed.abort();
    this.#ends.clear();
  }

  /**
   * Other nodes hear of an endpoint while the engine makes its container, or the first packets of that would find no
   * way back. Nobody sends it flows that it has not asked for, unless it is behind a service.
   */
  #announce({ isTask }: EngineEndpointRecord, ownerId: string): void {
    this.#deps.ports.announce(ownerId, isTask ? this.#deps.taskState(ownerId) : 'active');
  }

  #note(record: EngineEndpointRecord, network: NetworkAssignment, port: OpenedPort): End {
    const end: End = {
      record,
      network,
      port,
      ownerId: ownerOf(record).named.id,
      servers: undefined,
      work: Promise.resolve(),
      isSetUp: false,
      closed: new AbortController(),
      redirected: undefined,
    };
    this.#ends.set(record.id, end);
    return end;
  }

  /** The namespace that the engine has moved an endpoint's TAP to, and its name there. */
  async #find({
    sandboxKey,
    mac,
  }: EngineEndpointRecord): Promise<Pick<EndpointPlace, 'netnsPath' | 'device'> | undefined> {
    if (sandboxKey === undefined) return undefined;
    try {
      const netnsPath = this.#deps.enginePath(sandboxKey);
      const link = (await this.#ip.interfaces(netnsPath)).find((one) => one.mac === mac);
      return link && { netnsPath, device: link.name };
    } catch (error) {
      this.#deps.log.debug({ sandboxKey, error: String(error) }, 'a container is out of reach');
      return undefined;
    }
  }

  async #whenMoved(end: End): Promise<void> {
    const { mac, device } = end.record;
    const signal = AbortSignal.any([end.closed.signal, AbortSignal.timeout(MOVE_MS_MAX)]);
    const isMoved = await this.#links.wait(
      (link) => link.isUp && link.name !== device && link.mac === mac,
      signal,
    );
    if (isMoved && !end.isSetUp) this.#setUp(end);
  }

  #setUp(end: End): void {
    this.#run(end, async (path, name) => {
      const { record, network, port, closed } = end;
      if (end.isSetUp || closed.signal.aborted || name === record.device) return;
      await setUpContainer(path, {
        name,
        hasManyQueues: port.hasManyQueues,
        ...addressesOf(record, network),
      });
      end.isSetUp = true;
      await this.#redirect(path, end, name);
    });
  }

  /** Redirects DNS queries in a container to the gateway of its first network. */
  async #redirect(path: string, end: End, device: string): Promise<void> {
    this.#updateResolver(end);
    const first = this.#inSandbox(end.record.sandboxKey).find(({ isSetUp }) => isSetUp);
    if (first !== undefined && first !== end) return;
    const upstreams = this.#upstreamsOf(end);
    if (upstreams === undefined) return;
    const queries = upstreams.isHostAsked ? 'container' : upstreams.servers;
    await redirectNames(path, { queries, device, ...addressesOf(end.record, end.network) });
    end.redirected = JSON.stringify(upstreams);
  }

  /** Finds the servers that Docker's embedded DNS server asks in the container of an end. */
  #upstreamsOf({ servers, record }: End): EngineUpstreams | undefined {
    const upstreams = this.#deps.resolvers.upstreams();
    if (upstreams === undefined) return undefined;
    // Tasks name the gateways; the engine says so later.
    if (record.isTask) return { servers: servers ?? [], isHostAsked: false };
    return servers === undefined ? upstreams : { servers, isHostAsked: false };
  }

  /**
   * Lets the gateway ask Docker's embedded DNS server if the container's queries come to the gateway. It must not where
   * that server asks the gateway.
   */
  #updateResolver(end: End): void {
    const { ownerId: containerId, record } = end;
    const { sandboxKey, address } = record;
    const isAsked = sandboxKey !== undefined && this.#upstreamsOf(end)?.isHostAsked === true;
    this.#deps.resolvers.set(parseIpv4(address), isAsked ? { containerId, sandboxKey } : undefined);
  }

  /**
   * What was set up goes with the namespace, but that may go on without this network. Setting up may be under way, or
   * have failed half-way. In the host's namespace, where a TAP is before and after, there is nothing of it.
   */
  #clear(end: End): void {
    this.#run(end, async (path, name) => {
      const { record, network } = end;
      if (name === record.device) return;
      await clearContainer(path, addressesOf(record, network));
      const next = this.#inSandbox(record.sandboxKey).find(({ isSetUp }) => isSetUp);
      const device = next && tapName(next.port.fd);
      if (next !== undefined && device !== undefined) await this.#redirect(path, next, device);
      else if (this.#deps.resolvers.upstreams() !== undefined) await redirectNames(path, undefined);
    });
  }

  #inSandbox(sandboxKey: string | undefined): readonly End[] {
    return [...this.#ends.values()].filter(
      ({ record }) => sandboxKey !== undefined && record.sandboxKey === sandboxKey,
    );
  }

  /** Does something in the namespace that an end's TAP is in, as long as that exists. */
  #run(end: End, act: (netnsPath: string, device: string) => Promise<void>): void {
    let namespace = -1;
    try {
      // At once: the descriptor of the TAP may be closed when its turn comes.
      namespace = openTapNamespace(end.port.fd);
    } catch {
      return; // the TAP is gone, and its namespace with it
    }
    const fd = namespace;
    const name = tapName(end.port.fd) ?? end.record.device;
    end.work = end.work
      .then(() => act(`/proc/${process.pid}/fd/${fd}`, name))
      .catch((error: unknown) => {
        if (end.closed.signal.aborted) return; // the container ended meanwhile
        const fields = { endpoint: end.record.id, error: String(error) };
        this.#deps.log.warn(fields, 'a container could not be set up');
      })
      .finally(() => close(fd));
  }
}

function ownerOf({ id, owner }: EngineEndpointRecord): EndpointOwner {
  if (owner === undefined) return { named: { id, name: id }, serviceId: '', names: [] };
  const { aliases, name, serviceId, names } = owner;
  return { named: { id: owner.id, name, aliases }, serviceId, names };
}

function placeOf(record: EngineEndpointRecord, network: NetworkAssignment): EndpointPlace {
  const { address, address6, mac, device } = record;
  return {
    network,
    address: parseIpv4(address),
    ...(address6 === undefined ? {} : { address6: parseIpv6(address6) }),
    mac: parseMac(mac),
    netnsPath: '/proc/self/ns/net',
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
