import type { ContainerSpec, Mount } from '../../../protocol/docker/container-spec.ts';
import {
  isGlobal,
  type PortConfig,
  type ServiceSpec,
} from '../../../protocol/docker/service-spec.ts';
import { normalizePath } from '../compose/file-path.ts';
import { hostnameOf, ownLabels, type SwarmService, type SwarmState } from './swarm-objects.ts';

/** Service spec that refers to nothing that only its Swarm knows, such as the ID of a network. */
export interface PortableService {
  /** Name of the service in the Swarm. */
  readonly name: string;
  readonly spec: ServiceSpec;
  /** Changes to the spec and risks of the move that the operator must know. */
  readonly notes: readonly string[];
}

/**
 * Rewrites a Swarm's service spec for another cluster on the same hosts. Keeps unknown fields, so
 * that the import can report them.
 */
export function portableService(service: SwarmService, swarm: SwarmState): PortableService {
  const { Name: name, Networks: deprecated, ...spec } = service.Spec;
  const { ForceUpdate: _, Runtime: __, ...task } = spec.TaskTemplate;
  const location = dataLocation(service, swarm);
  const Constraints = [
    ...(task.Placement?.Constraints ?? []).map((text) => byHostname(text, swarm)),
    ...location.constraints,
  ];
  const Networks = (task.Networks ?? deprecated ?? []).map((attachment) => ({
    ...attachment,
    Target: swarm.networks.find(({ Id }) => Id === attachment.Target)?.Name ?? attachment.Target,
  }));
  return {
    name,
    spec: {
      ...spec,
      Labels: ownLabels(spec.Labels),
      TaskTemplate: {
        ...task,
        ContainerSpec: portableContainer(task.ContainerSpec),
        Placement: { ...task.Placement, Constraints },
        Networks,
      },
      EndpointSpec: { ...spec.EndpointSpec, Ports: allocatedPorts(service) },
    },
    notes: [...location.notes, ...risksOf(service.Spec, Networks.length)],
  };
}

/** Spells a container spec as a stack file yields it, without changing its meaning. */
function portableContainer({ Isolation, ...container }: ContainerSpec): ContainerSpec {
  const { Hosts = [], Mounts = [], Secrets = [], Configs = [] } = container;
  return {
    ...container,
    ...(Isolation === undefined || Isolation === 'default' ? {} : { Isolation }),
    Labels: ownLabels(container.Labels),
    Hosts: Hosts.flatMap((line) => {
      const [address, ...names] = line.trim().split(/\s+/);
      return names.length === 0 ? [line] : names.map((name) => `${address} ${name}`);
    }),
    Mounts: Mounts.map(({ VolumeOptions, ...mount }) => ({
      ...mount,
      Target: normalizePath(mount.Target ?? ''),
      ...(VolumeOptions && {
        VolumeOptions: { ...VolumeOptions, Labels: ownLabels(VolumeOptions.Labels) },
      }),
    })),
    Secrets: Secrets.map((secret) => ({ ...secret, SecretID: '' })),
    Configs: Configs.map((config) => ({ ...config, ConfigID: '' })),
  };
}

/** Returns a service's ports with the numbers that Swarm allocated, because clients use them. */
function allocatedPorts({ Spec, Endpoint }: SwarmService): readonly PortConfig[] {
  const ports = Spec.EndpointSpec?.Ports ?? [];
  const allocated = (Endpoint?.Ports ?? []).filter(
    ({ PublishedPort, Protocol }) =>
      !ports.some((port) => port.PublishedPort === PublishedPort && port.Protocol === Protocol),
  );
  return ports.map((port) => {
    if (port.PublishedPort) return port;
    const at = allocated.findIndex(
      ({ TargetPort, Protocol, PublishMode }) =>
        TargetPort === port.TargetPort &&
        Protocol === port.Protocol &&
        PublishMode === port.PublishMode,
    );
    return at === -1 ? port : { ...port, ...allocated.splice(at, 1)[0] };
  });
}

/** Rewrites a constraint on a node's ID as a constraint on its host name, which weft shares. */
function byHostname(constraint: string, swarm: SwarmState): string {
  const [, operator, id] = /^\s*node\.id\s*(==|!=)\s*(\S+)\s*$/i.exec(constraint) ?? [];
  const hostname = hostnameOf(swarm, id);
  return hostname === undefined ? constraint : `node.hostname${operator}${hostname}`;
}

/** Keeps a service with local volumes on the host that has the data, or asks the operator to. */
function dataLocation(
  { ID, Spec }: SwarmService,
  swarm: SwarmState,
): { readonly constraints: readonly string[]; readonly notes: readonly string[] } {
  const volumes = (Spec.TaskTemplate.ContainerSpec.Mounts ?? []).filter(isLocalVolume);
  if (volumes.length === 0 || isGlobal(Spec) || swarm.nodes.length < 2) {
    return { constraints: [], notes: [] };
  }
  const running = swarm.tasks.filter(
    ({ ServiceID, DesiredState }) => ServiceID === ID && DesiredState === 'running',
  );
  const hosts = [...new Set(running.flatMap(({ NodeID }) => hostnameOf(swarm, NodeID) ?? []))];
  const what = `the data of volume ${volumes.map(({ Source }) => Source).join(', ')}`;
  if (hosts.length !== 1) {
    const where = hosts.length === 0 ? 'the hosts of earlier tasks' : hosts.sort().join(', ');
    return { constraints: [], notes: [`${what} is on ${where}: constrain the tasks to them`] };
  }
  const constraint = `node.hostname==${hosts[0]}`;
  const known = (Spec.TaskTemplate.Placement?.Constraints ?? []).map((text) =>
    byHostname(text, swarm).replaceAll(' ', ''),
  );
  if (known.includes(constraint)) return { constraints: [], notes: [] };
  return { constraints: [constraint], notes: [`got the constraint ${constraint}, for ${what}`] };
}

/** Checks whether a mount is a named volume on the node's own disk. */
function isLocalVolume({ Type, Source, VolumeOptions }: Mount): boolean {
  const { Name: driver, Options = {} } = VolumeOptions?.DriverConfig ?? {};
  const isLocal = (!driver || driver === 'local') && Object.keys(Options).length === 0;
  return Type === 'volume' && Boolean(Source) && isLocal;
}

/** Lists the ways in which a service behaves differently although its spec is converted. */
function risksOf({ TaskTemplate, EndpointSpec }: ServiceSpec, networks: number): string[] {
  const { Mounts = [] } = TaskTemplate.ContainerSpec;
  const risks = [
    networks === 0 && "has no network, and joins the stack's network default",
    Mounts.some(({ Source }) => Source?.endsWith('/docker.sock')) &&
      "mounts the engine's socket, and gets weft's in its place, which lists no services of the Swarm",
    Mounts.some(({ Type, Source }) => Type === 'volume' && !Source) &&
      'has an anonymous volume, whose data does not move',
    EndpointSpec?.Ports?.some(({ PublishMode }) => PublishMode === 'host') &&
      "has ports in host mode: before the takeover, check that weft's tasks run on the hosts that clients use",
  ];
  return risks.filter((risk) => typeof risk === 'string');
}
