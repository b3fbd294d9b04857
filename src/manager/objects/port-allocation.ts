import {
  isIngressPort,
  type PortConfig,
  type PortName,
  type ServiceSpec,
} from '../../core/service-spec.ts';
import { invalid, preconditionFailed } from '../spec/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import { publishedPortKey } from '../state/record-keys.ts';
import type { ServiceRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

/** Ports given when a service does not ask for one (swarmkit `portallocator.go`). */
export const AUTOMATIC_PORT_MIN = 30_000;
/** The last of them. */
export const AUTOMATIC_PORT_MAX = 32_767;

/** The name of a port's published side. */
export function portName(port: Pick<PortConfig, 'Protocol' | 'PublishedPort'>): PortName {
  return `${port.Protocol}/${port.PublishedPort}`;
}

/**
 * The ports of a service with every published port known: as asked, as before the update, or the
 * lowest free one.
 *
 * @param view - Where to look for what is taken.
 * @param request - `previous` is the service as it is, when it is being updated; `avoid` holds ports
 *   that are taken by something else than a service.
 * @throws {ManagerError} INVALID if a port is given twice, or another service has it
 */
export function resolvePorts(
  view: StateView,
  request: {
    readonly spec: ServiceSpec;
    readonly previous: Pick<ServiceRecord, 'id' | 'ports'> | undefined;
    readonly avoid: ReadonlySet<PortName>;
  },
): PortConfig[] {
  const { spec, previous, avoid } = request;
  const asked = spec.EndpointSpec?.Ports ?? [];
  const mine = new Set<PortName>();
  const taken =
    asked.length === 0 ? new Map<PortName, PortOwner[]>() : takenPorts(view, previous?.id);
  for (const port of asked) {
    if (port.PublishedPort === 0) continue;
    const name = portName(port);
    if (mine.has(name)) {
      throw invalid('EndpointSpec: duplicate published ports provided', 'EndpointSpec.Ports');
    }
    mine.add(name);
    refuseIfTaken(port, taken.get(name) ?? []);
  }
  return asked.map((port) => {
    if (port.PublishedPort !== 0 || !isIngressPort(port)) return port;
    const before = previous?.ports.find(
      (old) => isSameTarget(old, port) && isIngressPort(old) && !mine.has(portName(old)),
    );
    const PublishedPort =
      before?.PublishedPort ??
      lowestFree((name) => mine.has(name) || avoid.has(name) || taken.has(name), port.Protocol);
    const resolved = { ...port, PublishedPort };
    mine.add(portName(resolved));
    return resolved;
  });
}

/** Makes the ingress ports of `next` its own, and those of `previous` that it gave up free. */
export function claimPorts(
  draft: Draft,
  next: ServiceRecord,
  previous: ServiceRecord | undefined,
): void {
  const wanted = new Set(next.ports.filter(isIngressPort).map(portName));
  for (const port of previous?.ports.filter(isIngressPort) ?? []) {
    if (!wanted.has(portName(port)))
      draft.delete(publishedPortKey(port.Protocol, port.PublishedPort));
  }
  for (const port of next.ports.filter(isIngressPort)) {
    const key = publishedPortKey(port.Protocol, port.PublishedPort);
    if (draft.get(key) !== next.id) draft.put(key, next.id);
  }
}

/** Makes a service's ingress ports free. */
export function releasePorts(draft: Draft, service: ServiceRecord): void {
  for (const port of service.ports.filter(isIngressPort)) {
    draft.delete(publishedPortKey(port.Protocol, port.PublishedPort));
  }
}

function isSameTarget(a: PortConfig, b: PortConfig): boolean {
  return a.Protocol === b.Protocol && a.TargetPort === b.TargetPort;
}

/** Two services may publish one port in host mode: on different nodes, which the scheduler sees to. */
function refuseIfTaken(port: PortConfig, owners: readonly PortOwner[]): void {
  const owner = owners.find(({ other }) => isConflict(port, other));
  if (owner === undefined) return;
  const { service, other } = owner;
  const how = isIngressPort(other) ? 'as an ingress port' : 'as a host-published port';
  throw invalid(
    `port '${port.PublishedPort}' is already in use by service '${service.spec.Name}' (${service.id}) ${how}`,
    'EndpointSpec.Ports',
  );
}

/** The service that keeps `port` from the one with the id `ownId`, and the port of its that does. */
export function portOwner(
  view: StateView,
  port: PortConfig,
  ownId: string | undefined,
): PortOwner | undefined {
  for (const service of view.all('services')) {
    if (service.id === ownId) continue;
    const other = service.ports.find((candidate) => portName(candidate) === portName(port));
    if (other !== undefined && isConflict(port, other)) return { service, other };
  }
  return undefined;
}

/** A service that publishes a port, and the port as the service has it. */
interface PortOwner {
  readonly service: ServiceRecord;
  readonly other: PortConfig;
}

/** Tells whether two services cannot both have these ports, which have the same name. */
function isConflict(port: PortConfig, other: PortConfig): boolean {
  return isIngressPort(port) || isIngressPort(other);
}

/** Reads the ports of all services but one, once for any number of ports that are asked for. */
function takenPorts(
  view: StateView,
  ownId: string | undefined,
): ReadonlyMap<PortName, readonly PortOwner[]> {
  const taken = new Map<PortName, PortOwner[]>(); // BOUNDED by the ports of all services
  for (const service of view.all('services')) {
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
