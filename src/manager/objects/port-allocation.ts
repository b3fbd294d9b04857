import {
  isIngressPort,
  type PortConfig,
  type PortName,
  type ServiceSpec,
} from '../../protocol/docker/service-spec.ts';
import { invalid, preconditionFailed } from '../../protocol/http/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import { indexOf, subsetOf } from '../state/record-indexes.ts';
import { publishedPortKey } from '../state/record-keys.ts';
import type { ServiceRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isNodePort } from './floating-index.ts';

const SERVICES_BY_PORT = indexOf('services', ({ ports }) => ports.map(portName));
const PUBLISHING_SERVICES = subsetOf('services', ({ ports }) => ports.length > 0);

/** Range of the published ports that are assigned automatically (swarmkit `portallocator.go`). */
export const AUTOMATIC_PORT_MIN = 30_000;
export const AUTOMATIC_PORT_MAX = 32_767;

interface PortOwner {
  readonly service: ServiceRecord;
  readonly other: PortConfig;
}

/** Returns the protocol and number of a published port, such as `tcp/80`. */
export function portName(port: Pick<PortConfig, 'Protocol' | 'PublishedPort'>): PortName {
  return `${port.Protocol}/${port.PublishedPort}`;
}

/**
 * Assigns a published port number to each ingress port that has none in the service spec. Each such
 * port keeps its number from before the update, or gets the lowest free number.
 *
 * @param view - Cluster state, with the ports of other services.
 * @param request - `previous` is the current service during an update. `avoid` lists ports that
 *   host processes use. `addresses` lists the service's floating addresses, where its ingress
 *   ports conflict with no other service.
 * @throws {ManagerError} INVALID if a port appears twice or another service publishes it
 */
export function resolvePorts(
  view: StateView,
  request: Pick<ServiceRecord, 'addresses'> & {
    readonly spec: ServiceSpec;
    readonly previous: Pick<ServiceRecord, 'id' | 'ports'> | undefined;
    readonly avoid: ReadonlySet<PortName>;
  },
): PortConfig[] {
  const { spec, previous, avoid } = request;
  const requested = spec.EndpointSpec?.Ports ?? [];
  const mine = new Set<PortName>();
  const taken =
    requested.length === 0 ? new Map<PortName, PortOwner[]>() : takenPorts(view, previous?.id);
  for (const port of requested) {
    if (port.PublishedPort === 0) continue;
    const name = portName(port);
    if (mine.has(name)) {
      throw invalid('EndpointSpec: duplicate published ports provided', 'EndpointSpec.Ports');
    }
    mine.add(name);
    if (isNodePort(request, port)) refuseIfTaken(port, taken.get(name) ?? []);
  }
  return requested.map((port) => {
    if (port.PublishedPort !== 0 || !isIngressPort(port)) return port;
    const before = previous?.ports.find(
      (old) => isSameTarget(old, port) && isIngressPort(old) && !mine.has(portName(old)),
    );
    const PublishedPort =
      before?.PublishedPort ??
      lowestFree((name) => mine.has(name) || avoid.has(name) || taken.has(name), port.Protocol);
    const resolved = { ...port, PublishedPort };
    // Another service may have taken the kept number while this service had floating addresses.
    if (isNodePort(request, port)) refuseIfTaken(resolved, taken.get(portName(resolved)) ?? []);
    mine.add(portName(resolved));
    return resolved;
  });
}

/** Reserves a service's ingress ports, and releases those that only `previous` used. */
export function claimPorts(
  draft: Draft,
  next: ServiceRecord,
  previous: ServiceRecord | undefined,
): void {
  const wanted = new Set(reservedPorts(next).map(portName));
  for (const port of reservedPorts(previous)) {
    if (!wanted.has(portName(port)))
      draft.delete(publishedPortKey(port.Protocol, port.PublishedPort));
  }
  for (const port of reservedPorts(next)) {
    const key = publishedPortKey(port.Protocol, port.PublishedPort);
    if (draft.get(key) !== next.id) draft.put(key, next.id);
  }
}

export function releasePorts(draft: Draft, service: ServiceRecord): void {
  for (const port of reservedPorts(service)) {
    draft.delete(publishedPortKey(port.Protocol, port.PublishedPort));
  }
}

/** Lists the ingress ports that a service has on every node. */
function reservedPorts(service: ServiceRecord | undefined): PortConfig[] {
  return service?.ports.filter((port) => isIngressPort(port) && isNodePort(service, port)) ?? [];
}

function isSameTarget(a: PortConfig, b: PortConfig): boolean {
  return a.Protocol === b.Protocol && a.TargetPort === b.TargetPort;
}

/** Two services may share a host-mode port, because the scheduler separates their tasks. */
function refuseIfTaken(port: PortConfig, owners: readonly PortOwner[]): void {
  const owner = owners.find((one) => isConflict(port, one));
  if (owner === undefined) return;
  const { service, other } = owner;
  const how = isIngressPort(other) ? 'as an ingress port' : 'as a host-published port';
  throw invalid(
    `port '${port.PublishedPort}' is already in use by service '${service.spec.Name}' (${service.id}) ${how}`,
    'EndpointSpec.Ports',
  );
}

/** Finds a service other than `ownId` whose published port conflicts with `port`. */
export function portOwner(
  view: StateView,
  port: PortConfig,
  ownId: string | undefined,
): PortOwner | undefined {
  for (const service of view.select(SERVICES_BY_PORT, portName(port))) {
    if (service.id === ownId) continue;
    const other = service.ports.find((candidate) => portName(candidate) === portName(port));
    if (other !== undefined && isConflict(port, { service, other })) return { service, other };
  }
  return undefined;
}

/** Only two host-mode ports can coexist on the nodes' own addresses. */
function isConflict(port: PortConfig, { service, other }: PortOwner): boolean {
  return isNodePort(service, other) && (isIngressPort(port) || isIngressPort(other));
}

/** Indexes the ports of all services except `ownId`, so that one scan serves many lookups. */
function takenPorts(
  view: StateView,
  ownId: string | undefined,
): ReadonlyMap<PortName, readonly PortOwner[]> {
  const taken = new Map<PortName, PortOwner[]>(); // The map is BOUNDED by all published ports.
  for (const service of view.select(PUBLISHING_SERVICES)) {
    if (service.id === ownId) continue;
    for (const other of service.ports) {
      const owners = taken.get(portName(other));
      if (owners === undefined) taken.set(portName(other), [{ service, other }]);
      else owners.push({ service, other });
    }
  }
  return taken;
}

function lowestFree(isUsed: (name: PortName) => boolean, protocol: 'tcp' | 'udp'): number {
  for (let port = AUTOMATIC_PORT_MIN; port <= AUTOMATIC_PORT_MAX; port += 1) {
    if (!isUsed(`${protocol}/${port}`)) return port;
  }
  throw preconditionFailed(
    `no ${protocol} port is free in [${AUTOMATIC_PORT_MIN}, ${AUTOMATIC_PORT_MAX}]: publish a port of your choice`,
  );
}
