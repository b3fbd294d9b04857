import { isSameJson } from '../../../core/json-values.ts';
import {
  hasRequestedAccess,
  withRequestedAccess,
} from '../../../manager/objects/discovered-rules.ts';
import { nodeNetworkOf } from '../../../manager/objects/ingress-network.ts';
import { visibleNetworks } from '../../../manager/objects/networks.ts';
import { portName, portOwner } from '../../../manager/objects/port-allocation.ts';
import {
  createDiscoveredService,
  deleteService,
  reshapeService,
} from '../../../manager/objects/services.ts';
import type { ReconcilePass } from '../../../manager/orchestration/reconcile-pass.ts';
import type { Dependencies } from '../../../manager/state/backlog.ts';
import { type StateView, versionsOf } from '../../../manager/state/cluster-state.ts';
import type { Notice } from '../../../manager/state/manager-context.ts';
import { indexOf, subsetOf } from '../../../manager/state/record-indexes.ts';
import { nameKey } from '../../../manager/state/record-keys.ts';
import type {
  DiscoveredRecord,
  NetworkRecord,
  ServiceRecord,
} from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { nameSchema } from '../../../protocol/common-spec.ts';
import type { PortConfig, ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { ManagerError } from '../../../protocol/http/manager-error.ts';
import { traitsOf } from '../../../protocol/network-traits.ts';
import { LABELLED_LABEL } from '../../../protocol/options/discovery-labels.ts';
import type {
  DiscoveredContainer,
  LabelRefusal,
  PortAssignment,
} from '../../../protocol/session-protocol.ts';

/**
 * Delay before a service that was created from container labels is removed, after its last
 * container is gone. A container that is recreated within the delay finds the same VIPs and ports.
 */
export const DISCOVERED_SERVICE_KEPT_MS: number = 5 * 60 * 1_000;
/** Maximum number of ports that labels can publish for one service, as in a spec. */
const PORTS_MAX = 1_000;

const REPORTS_BY_SERVICE = indexOf('labelled', serviceNamesOf);
const REFUSED_REPORTS = subsetOf('labelled', ({ refusals }) => refusals.length > 0);
const EMPTY_SERVICES = subsetOf('services', ({ labelled }) => labelled?.emptySinceMs !== undefined);
const DISCOVERED_SERVICES = subsetOf('services', ({ labelled }) => labelled !== undefined);

/** Inputs of {@link reconcileDiscoveredServices}, by the name of the service. */
export const DISCOVERY_INPUTS: Dependencies = {
  all: (view) => [
    ...[...view.all('labelled')].flatMap(serviceNamesOf),
    ...Array.from(view.select(DISCOVERED_SERVICES), nameOf),
  ],
  affectedBy(change) {
    if (change.table === 'labelled') return versionsOf(change).flatMap(serviceNamesOf);
    if (change.table === 'services') return versionsOf(change).map(nameOf);
    return change.table === 'networks' ? 'all' : [];
  },
};

/** A container whose `weft.*` labels request a service, a network and ports. */
interface LabelRequest {
  readonly nodeId: string;
  readonly container: DiscoveredContainer;
}

/** A service, if it exists yet, and the containers whose `weft.service` label names it. */
interface NamedByLabels {
  readonly name: string;
  readonly service: ServiceRecord | undefined;
  readonly requests: readonly LabelRequest[];
}

/**
 * Creates and updates the services that containers name in their `weft.service` label. Removes such
 * a service some time after its last container is gone. Never changes a service that a user
 * created. If a container's labels cannot be applied, stores the reason with the container.
 *
 * Examines the `changed` names. Every pass adds those that wait for a time, or have a refusal,
 * whose cause can be any record.
 */
export function reconcileDiscoveredServices(
  draft: Draft,
  pass: ReconcilePass,
  changed: Iterable<string>,
): void {
  const refusals = new LabelRefusals();
  const names = new Set([
    ...changed,
    ...Array.from(draft.select(EMPTY_SERVICES), nameOf),
    ...[...draft.select(REFUSED_REPORTS)].flatMap(serviceNamesOf),
  ]);
  const byService = [...names].sort().map((name) => [name, requestsFor(draft, name)] as const);
  for (const [name, requests] of byService) {
    const service = requests.length === 0 ? serviceNamed(draft, name) : undefined;
    if (service?.labelled) keepEmpty(draft, service, service.labelled.emptySinceMs, pass);
  }
  // If two services request the same free port, the alphabetically first gets it.
  for (const [name, requests] of byService) {
    if (requests.length === 0) continue;
    const service = serviceNamed(draft, name);
    if (service !== undefined && service.labelled === undefined) {
      refuseOtherPorts(service, requests, refusals);
      refuseOtherAccess(
        service.spec,
        requests,
        refusals,
        'was not created by labels, so only its spec can set them',
      );
    } else {
      shapeService(draft, { name, service, requests }, refusals, pass);
    }
  }
  for (const notice of refusals.save(draft)) pass.notices.push(notice);
}

/** Lists the containers whose `weft.service` label is `name`, in the same order in every pass. */
function requestsFor(view: StateView, name: string): LabelRequest[] {
  const nodes = [...view.select(REPORTS_BY_SERVICE, name)].sort((a, b) => (a.id < b.id ? -1 : 1));
  return nodes.flatMap(({ id: nodeId, containers }) =>
    containers
      .filter(({ service }) => service === name)
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map((container) => ({ nodeId, container })),
  );
}

function serviceNamesOf({ containers }: DiscoveredRecord): string[] {
  return containers.map(({ service }) => service);
}

function nameOf({ spec }: ServiceRecord): string {
  return spec.Name ?? '';
}

function serviceNamed(draft: Draft, name: string): ServiceRecord | undefined {
  const id = draft.get(nameKey('services', name));
  return id === undefined ? undefined : draft.find('services', id);
}

function keepEmpty(
  draft: Draft,
  service: ServiceRecord,
  emptySinceMs: number | undefined,
  pass: ReconcilePass,
): void {
  // The removal would release the addresses, and returning containers would publish on every node.
  if (service.addresses !== undefined) return;
  const { nowMs } = pass;
  if (pass.hasWaited(emptySinceMs ?? nowMs, DISCOVERED_SERVICE_KEPT_MS, { spansTerms: true })) {
    deleteService(draft, service, nowMs);
    const fields = { service: service.spec.Name };
    pass.notices.push({ message: 'discovered service removed', fields, isWarning: false });
    return;
  }
  if (emptySinceMs === undefined) {
    draft.save('services', { ...service, labelled: { emptySinceMs: nowMs } });
  }
}

/** Only the spec can publish the ports of a service that a user created. */
function refuseOtherPorts(
  service: ServiceRecord,
  requests: readonly LabelRequest[],
  refusals: LabelRefusals,
): void {
  const own = new Set(service.ports.map(portText));
  for (const request of requests) {
    for (const port of publishedOf(request.container)) {
      if (own.has(portText(port))) continue;
      refusals.add(
        request,
        `port ${portText(port)} is not published: service ${service.spec.Name} was not created by labels, so only its spec can publish ports`,
      );
    }
  }
}

/** Refuses the access labels of the containers that differ from those of the service. */
function refuseOtherAccess(
  { Name, Labels }: ServiceSpec,
  requests: readonly LabelRequest[],
  refusals: LabelRefusals,
  reason: string,
): void {
  refusals.addAll(
    requests.filter(({ container }) => !hasRequestedAccess(Labels, container)),
    `the container's rules and port restrictions are not applied: service ${Name} ${reason}`,
  );
}

function shapeService(
  draft: Draft,
  { name, service, requests }: NamedByLabels,
  refusals: LabelRefusals,
  { serviceContext: context, notices }: ReconcilePass,
): void {
  if (!nameSchema.safeParse(name).success) {
    refusals.addAll(requests, `${JSON.stringify(name)} cannot be the name of a service`);
    return;
  }
  const { networkIds, placed } = chooseNetworks(draft, service, requests, refusals);
  const ports = choosePorts(draft, { name, service, requests: placed }, refusals);
  if (networkIds.length === 0) return;
  const shaped = specFor(name, networkIds, ports, service?.spec);
  const containers = placed.map(({ container }) => container);
  const spec = { ...shaped, Labels: withRequestedAccess(shaped.Labels ?? {}, containers) };
  refuseOtherAccess(spec, placed, refusals, 'has those of another container');
  try {
    if (service === undefined) {
      createDiscoveredService(draft, spec, context);
      const message = 'discovered service created';
      notices.push({ message, fields: { service: name }, isWarning: false });
      return;
    }
    const isAsBefore = isSameJson(spec, service.spec);
    if (isAsBefore && service.labelled?.emptySinceMs === undefined) return;
    reshapeService(draft, { ...service, labelled: {} }, spec, context);
  } catch (error) {
    if (!(error instanceof ManagerError)) throw error;
    refusals.addAll(placed, error.message);
  }
}

/** Follows the `weft.network` labels. Networks in use come first and keep their order. */
function chooseNetworks(
  draft: Draft,
  service: ServiceRecord | undefined,
  requests: readonly LabelRequest[],
  refusals: LabelRefusals,
): { readonly networkIds: readonly string[]; readonly placed: readonly LabelRequest[] } {
  const byName = new Map(visibleNetworks(draft).map((network) => [network.name, network]));
  const wanted = new Set<string>();
  const placed: LabelRequest[] = [];
  for (const request of requests) {
    const network: NetworkRecord | undefined = byName.get(request.container.network);
    if (network === undefined || traitsOf(network).reserved) {
      refusals.add(
        request,
        `network ${request.container.network} ${network ? 'does not accept containers' : 'not found'}`,
      );
      continue;
    }
    wanted.add(network.id);
    placed.push(request);
  }
  const kept = (service?.spec.TaskTemplate.Networks ?? []).map(({ Target }) => Target);
  const ordered = new Set([...kept.filter((id) => wanted.has(id)), ...wanted]);
  return { networkIds: [...ordered], placed };
}

/** Follows the `weft.port` labels. An existing mapping wins while a container requests it. */
function choosePorts(
  draft: Draft,
  { name, service, requests }: NamedByLabels,
  refusals: LabelRefusals,
): readonly PortConfig[] {
  const wanted = new Set(requests.flatMap(({ container }) => publishedOf(container).map(portText)));
  const chosen = new Map<string, PortConfig>();
  for (const port of service?.spec.EndpointSpec?.Ports ?? []) {
    if (wanted.has(portText(port))) chosen.set(portName(port), port);
  }
  for (const request of requests) {
    for (const port of publishedOf(request.container)) {
      const known = chosen.get(portName(port));
      if (known !== undefined && known.TargetPort === port.TargetPort) continue;
      const problem = portProblem(draft, { name, service, port, known, count: chosen.size });
      if (problem === undefined) chosen.set(portName(port), port);
      else refusals.add(request, problem);
    }
  }
  return [...chosen.values()];
}

function portProblem(
  draft: Draft,
  ask: {
    readonly name: string;
    readonly service: ServiceRecord | undefined;
    readonly port: PortConfig;
    /** The service's existing mapping of the requested published port, if any. */
    readonly known: PortConfig | undefined;
    /** Number of ports that the service already publishes. */
    readonly count: number;
  },
): string | undefined {
  const { name, service, port, known, count } = ask;
  const text = `port ${portText(port)} is not published`;
  if (known !== undefined) {
    return `${text}: service ${name} already maps it to port ${known.TargetPort}`;
  }
  if (nodeNetworkOf(draft).isRemoved === true) return `${text}: no ingress network is present`;
  const owner = service?.addresses === undefined ? portOwner(draft, port, service?.id) : undefined;
  if (owner !== undefined)
    return `${text}: service ${owner.service.spec.Name} already publishes it`;
  return count < PORTS_MAX ? undefined : `${text}: service ${name} has ${PORTS_MAX} ports already`;
}

function publishedOf({ ports }: DiscoveredContainer): readonly PortConfig[] {
  return ports.filter(({ publishedPort }) => publishedPort > 0).map(portConfig);
}

function portConfig({ protocol, targetPort, publishedPort }: PortAssignment): PortConfig {
  return {
    Protocol: protocol,
    TargetPort: targetPort,
    PublishedPort: publishedPort,
    PublishMode: 'ingress',
  };
}

/** Formats a port as in the `weft.port` label, such as `8080:80/tcp`. */
function portText({ Protocol, TargetPort, PublishedPort }: PortConfig): string {
  return `${PublishedPort}:${TargetPort}/${Protocol}`;
}

/** Keeps all of `before` except networks and ports, because users may have changed it. */
function specFor(
  name: string,
  networkIds: readonly string[],
  ports: readonly PortConfig[],
  before: ServiceSpec | undefined,
): ServiceSpec {
  const spec: ServiceSpec = before ?? {
    Labels: { [LABELLED_LABEL]: 'true' },
    TaskTemplate: { ContainerSpec: {} },
    Name: name,
    Mode: { Replicated: { Replicas: 0 } },
  };
  const known = new Map(spec.TaskTemplate.Networks?.map((network) => [network.Target, network]));
  const Networks = networkIds.map((Target) => known.get(Target) ?? { Target });
  return {
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, Networks },
    EndpointSpec: { ...spec.EndpointSpec, Ports: ports },
  };
}

/** Reasons why a pass refused labels, by node ID. BOUNDED by the containers and their ports. */
class LabelRefusals {
  readonly #refusals = new Map<string, LabelRefusal[]>();

  add({ nodeId, container }: LabelRequest, message: string): void {
    const refusal = { containerId: container.id, message };
    const refusals = this.#refusals.get(nodeId);
    if (refusals === undefined) this.#refusals.set(nodeId, [refusal]);
    else refusals.push(refusal);
  }

  addAll(requests: readonly LabelRequest[], message: string): void {
    for (const request of requests) this.add(request, message);
  }

  /** Saves the reasons with each node's containers. Returns log messages for the new ones. */
  save(draft: Draft): Notice[] {
    const refused = Array.from(draft.select(REFUSED_REPORTS), ({ id }) => id);
    return [...new Set([...refused, ...this.#refusals.keys()])].flatMap((nodeId) => {
      const record = draft.peek('labelled', nodeId);
      const refusals = this.#refusals.get(nodeId) ?? [];
      if (record === undefined || isSameJson(refusals, record.refusals)) return [];
      draft.save('labelled', { ...record, refusals });
      const known = new Set(record.refusals.map((refusal) => JSON.stringify(refusal)));
      const names = new Map(record.containers.map(({ id, name }) => [id, name]));
      return refusals
        .filter((refusal) => !known.has(JSON.stringify(refusal)))
        .map(({ containerId, message: reason }) => ({
          message: 'container label refused',
          fields: { nodeId: record.id, container: names.get(containerId), containerId, reason },
          isWarning: true,
        }));
    });
  }
}
