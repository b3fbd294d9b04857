import type { Random } from '../../core/capabilities.ts';
import type { PortConfig, ServiceSpec } from '../../core/service-spec.ts';
import type {
  DiscoveredContainer,
  LabelRefusal,
  PortAssignment,
} from '../protocol/session-protocol.ts';
import { nameSchema } from '../spec/common-spec.ts';
import { ManagerError } from '../spec/manager-error.ts';
import { LABELLED_LABEL } from '../spec/reserved-labels.ts';
import type { StateView } from '../state/cluster-state.ts';
import { nameKey } from '../state/record-keys.ts';
import type { NetworkRecord, ServiceRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { visibleNetworks } from './networks.ts';
import { portName, portOwner } from './port-allocation.ts';
import { createDiscoveredService, deleteService, reshapeService } from './services.ts';

/**
 * How long a service that labels made stays when its last container has gone, with its VIPs and ports: a
 * container that is made anew finds it as it was.
 */
export const LABELLED_SERVICE_KEPT_MS: number = 5 * 60 * 1_000;
/** Ports that labels can publish of one service: as many as a spec may. */
const PORTS_MAX = 1_000;

/** What a pass over labelled services goes by. */
export interface DiscoveryPass {
  /** Milliseconds since the Unix epoch. */
  readonly nowMs: number;
  readonly random: Random;
  /** Asks for another pass. */
  readonly wakeAt: (atMs: number) => void;
}

/**
 * Makes the services that labels of containers name, if nobody else did, with the networks and ports that
 * their containers ask for, and removes them some time after the last one has gone. Level-triggered, as
 * all of reconciliation. What cannot be done is noted beside the containers that ask for it.
 */
export function driveLabelledServices(draft: Draft, pass: DiscoveryPass): LabelNotice[] {
  const refusals = new LabelRefusals();
  const wishes = wishesByService(draft);
  const notices: LabelNotice[] = [];
  for (const service of [...draft.all('services')]) {
    if (service.labelled === undefined || wishes.has(service.spec.Name ?? '')) continue;
    notices.push(...keepEmpty(draft, service, service.labelled.emptySinceMs, pass));
  }
  // Of two services that newly ask for one port the first by name has it.
  for (const [name, asked] of [...wishes].sort(([a], [b]) => (a < b ? -1 : 1))) {
    const service = serviceNamed(draft, name);
    if (service !== undefined && service.labelled === undefined) {
      refuseOtherPorts(service, asked, refusals);
    } else {
      notices.push(...shapeService(draft, { name, service, asked }, refusals, pass));
    }
  }
  return [...notices, ...refusals.save(draft)];
}

/** The containers that name each service. The order is the same in each pass. */
function wishesByService(view: StateView): ReadonlyMap<string, readonly LabelRequest[]> {
  const nodes = [...view.all('labelled')].sort((a, b) => (a.id < b.id ? -1 : 1));
  const wishes = nodes.flatMap(({ id: nodeId, containers }) =>
    [...containers]
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map((container) => ({ nodeId, container })),
  );
  return Map.groupBy(wishes, ({ container }) => container.service);
}

function serviceNamed(draft: Draft, name: string): ServiceRecord | undefined {
  const id = draft.get(nameKey('services', name));
  return id === undefined ? undefined : draft.find('services', id);
}

function keepEmpty(
  draft: Draft,
  service: ServiceRecord,
  emptySinceMs: number | undefined,
  { nowMs, wakeAt }: DiscoveryPass,
): LabelNotice[] {
  const dueAtMs = (emptySinceMs ?? nowMs) + LABELLED_SERVICE_KEPT_MS;
  if (dueAtMs <= nowMs) {
    deleteService(draft, service, nowMs);
    const fields = { service: service.spec.Name };
    return [{ message: 'service of labelled containers is removed', fields, isWarning: false }];
  }
  wakeAt(dueAtMs);
  if (emptySinceMs === undefined) {
    draft.save('services', { ...service, labelled: { emptySinceMs: nowMs } });
  }
  return [];
}

/** The ports of a service that people or stacks made are theirs to say. */
function refuseOtherPorts(
  service: ServiceRecord,
  asked: readonly LabelRequest[],
  refusals: LabelRefusals,
): void {
  const own = new Set(service.ports.map(portText));
  for (const wish of asked) {
    for (const port of publishedOf(wish.container)) {
      if (own.has(portText(port))) continue;
      refusals.add(
        wish,
        `port ${portText(port)} is not published: service ${service.spec.Name} was not made by labels and has ports of its own`,
      );
    }
  }
}

/** A service that labels name and nobody else made: `service` is undefined while there is none. */
interface NamedByLabels {
  readonly name: string;
  readonly service: ServiceRecord | undefined;
  readonly asked: readonly LabelRequest[];
}

function shapeService(
  draft: Draft,
  { name, service, asked }: NamedByLabels,
  refusals: LabelRefusals,
  { nowMs, random }: DiscoveryPass,
): LabelNotice[] {
  if (!nameSchema.safeParse(name).success) {
    refusals.addAll(asked, `${JSON.stringify(name)} cannot be the name of a service`);
    return [];
  }
  const { networkIds, placed } = chooseNetworks(draft, service, asked, refusals);
  const ports = choosePorts(draft, { name, service, asked: placed }, refusals);
  if (networkIds.length === 0) return [];
  const spec = specFor(name, networkIds, ports, service?.spec);
  try {
    const context = { random, nowMs, heldPorts: new Set<never>() };
    if (service === undefined) {
      createDiscoveredService(draft, spec, context);
      const message = 'service made for labelled containers';
      return [{ message, fields: { service: name }, isWarning: false }];
    }
    const isAsBefore = JSON.stringify(spec) === JSON.stringify(service.spec);
    if (isAsBefore && service.labelled?.emptySinceMs === undefined) return [];
    reshapeService(draft, { ...service, labelled: {} }, spec, context);
  } catch (error) {
    if (!(error instanceof ManagerError)) throw error;
    refusals.addAll(placed, error.message);
  }
  return [];
}

/** The networks that containers ask for: those that the service is on already come first, and in their order. */
function chooseNetworks(
  draft: Draft,
  service: ServiceRecord | undefined,
  asked: readonly LabelRequest[],
  refusals: LabelRefusals,
): { readonly networkIds: readonly string[]; readonly placed: readonly LabelRequest[] } {
  const byName = new Map(visibleNetworks(draft).map((network) => [network.name, network]));
  const wanted = new Set<string>();
  const placed: LabelRequest[] = [];
  for (const wish of asked) {
    const network: NetworkRecord | undefined = byName.get(wish.container.network);
    if (network === undefined || network.ingress) {
      refusals.add(
        wish,
        `network ${wish.container.network} ${network ? 'takes no containers' : 'not found'}`,
      );
      continue;
    }
    wanted.add(network.id);
    placed.push(wish);
  }
  const kept = (service?.spec.TaskTemplate.Networks ?? []).map(({ Target }) => Target);
  const ordered = new Set([...kept.filter((id) => wanted.has(id)), ...wanted]);
  return { networkIds: [...ordered], placed };
}

/** The ports that containers ask for. Who has one keeps it as long as somebody asks for it. */
function choosePorts(
  draft: Draft,
  { name, service, asked }: NamedByLabels,
  refusals: LabelRefusals,
): readonly PortConfig[] {
  const wanted = new Set(asked.flatMap(({ container }) => publishedOf(container).map(portText)));
  const chosen = new Map<string, PortConfig>();
  for (const port of service?.spec.EndpointSpec?.Ports ?? []) {
    if (wanted.has(portText(port))) chosen.set(portName(port), port);
  }
  for (const wish of asked) {
    for (const port of publishedOf(wish.container)) {
      const known = chosen.get(portName(port));
      if (known !== undefined && known.TargetPort === port.TargetPort) continue;
      const problem = portProblem(draft, { name, service, port, known, count: chosen.size });
      if (problem === undefined) chosen.set(portName(port), port);
      else refusals.add(wish, problem);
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
    /** Of the same service. */
    readonly known: PortConfig | undefined;
    /** Ports that it has. */
    readonly count: number;
  },
): string | undefined {
  const { name, service, port, known, count } = ask;
  const text = `port ${portText(port)} is not published`;
  if (known !== undefined) {
    return `${text}: of service ${name} it leads to port ${known.TargetPort} already`;
  }
  const owner = portOwner(draft, port, service?.id);
  if (owner !== undefined) return `${text}: service ${owner.service.spec.Name} has it`;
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

/** `8080:80/tcp`, as labels have it. */
function portText({ Protocol, TargetPort, PublishedPort }: PortConfig): string {
  return `${PublishedPort}:${TargetPort}/${Protocol}`;
}

/** @param before - What people may have changed of it stays. */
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

/** What a container of a node asks for by its labels. */
export interface LabelRequest {
  readonly nodeId: string;
  readonly container: DiscoveredContainer;
}

/** Something that operators should hear of. */
export interface LabelNotice {
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
  readonly isWarning: boolean;
}

/** What labels ask for and do not get, gathered over one pass. BOUNDED by the containers and their ports. */
export class LabelRefusals {
  /** By node. */
  readonly #refusals = new Map<string, LabelRefusal[]>();

  add({ nodeId, container }: LabelRequest, message: string): void {
    const refusal = { containerId: container.id, message };
    const refusals = this.#refusals.get(nodeId);
    if (refusals === undefined) this.#refusals.set(nodeId, [refusal]);
    else refusals.push(refusal);
  }

  addAll(wishes: readonly LabelRequest[], message: string): void {
    for (const wish of wishes) this.add(wish, message);
  }

  /** Notes them beside the containers. @returns what operators have not been told yet */
  save(draft: Draft): LabelNotice[] {
    return [...draft.all('labelled')].flatMap((record) => {
      const refusals = this.#refusals.get(record.id) ?? [];
      if (JSON.stringify(refusals) === JSON.stringify(record.refusals)) return [];
      draft.save('labelled', { ...record, refusals });
      const known = new Set(record.refusals.map((refusal) => JSON.stringify(refusal)));
      const names = new Map(record.containers.map(({ id, name }) => [id, name]));
      return refusals
        .filter((refusal) => !known.has(JSON.stringify(refusal)))
        .map(({ containerId, message: reason }) => ({
          message: 'a label of a container is refused',
          fields: { nodeId: record.id, container: names.get(containerId), containerId, reason },
          isWarning: true,
        }));
    });
  }
}
