import { formatMac, macOfIpv4, parseIpv4 } from '../core/address.ts';
import type { Privileges } from '../core/container-spec.ts';
import type {
  ContainerRequest,
  EndpointRequest,
  HostConfigRequest,
} from '../io/docker/run-objects.ts';
import type {
  AddressAssignment,
  ContainerAssignment,
  TaskAssignment,
} from '../manager/protocol/session-protocol.ts';
import { qualifiedImage } from './docker-images.ts';

/** Of a container that runs a task: the task's id. */
export const TASK_LABEL = 'weft.task';
/** Of a container that runs a task: the cluster's id. */
export const CLUSTER_LABEL = 'weft.cluster';
/** Of a container that runs a task, as Docker Swarm has it: the node's id. */
export const NODE_LABEL = 'com.docker.swarm.node.id';

/** A network of the cluster as this node's engine has it. */
export interface TaskEngineNetwork {
  /** What the engine calls it. */
  readonly name: string;
  /** Where the cluster's names are served: its gateway addresses. */
  readonly nameservers: readonly string[];
}

/** What of this node goes into a container. */
export interface ContainerPlace {
  readonly clusterId: string;
  readonly nodeId: string;
  /** Of the task's attachments, in their order. */
  readonly networks: readonly TaskEngineNetwork[];
  /** True if the engine takes all networks at once; false if it takes the others by `connect`. */
  readonly takesAllNetworks: boolean;
  /** Where its secrets and configs lie, as the engine sees it: in the order of the task's `files`. */
  readonly filePaths: readonly string[];
}

/** An end of a task's container on a network. */
export interface TaskEndpoint {
  /** What the engine calls the network. */
  readonly network: string;
  readonly request: EndpointRequest;
}

/** The labels by which all containers of a node's tasks are found. */
export function nodeLabels(clusterId: string, nodeId: string): Readonly<Record<string, string>> {
  return { [CLUSTER_LABEL]: clusterId, [NODE_LABEL]: nodeId };
}

/**
 * How the engine is to make a task's container (moby `daemon/cluster/executor/container/container.go`).
 * Its main network is the first one. Ports are none of its business.
 */
export function containerRequest(
  task: TaskAssignment,
  container: ContainerAssignment,
  place: ContainerPlace,
): ContainerRequest {
  const endpoints = taskEndpoints(task, place);
  const [first] = endpoints;
  const named = place.takesAllNetworks ? endpoints : endpoints.slice(0, 1);
  return {
    Image: qualifiedImage(container.image),
    ...commandOf(container),
    Env: [...task.env, ...taskVariables(task)],
    Labels: labelsOf(task, container, place),
    ...given('Hostname', task.hostname),
    ...given('User', task.user),
    ...given('WorkingDir', task.directory),
    Tty: container.tty ?? false,
    OpenStdin: container.openStdin ?? false,
    ...given('StopSignal', container.stopSignal),
    StopTimeout: graceSeconds(task),
    ...given('Healthcheck', container.healthCheck),
    ...(first === undefined || place.takesAllNetworks
      ? {}
      : { MacAddress: first.request.MacAddress }),
    HostConfig: {
      ...hostConfigOf(task, container, place),
      ...namesOf(container, place),
      ...resourcesOf(task, container),
    },
    NetworkingConfig: {
      EndpointsConfig: Object.fromEntries(named.map(({ network, request }) => [network, request])),
    },
  };
}

/** The ends of a task's container, in the order of its attachments. */
export function taskEndpoints(
  { attachments }: TaskAssignment,
  { networks }: Pick<ContainerPlace, 'networks'>,
): readonly TaskEndpoint[] {
  return networks.flatMap(({ name }, index) => {
    const assigned = attachments[index];
    return assigned === undefined ? [] : [{ network: name, request: endpointOf(assigned) }];
  });
}

/** The grace period in the engine's unit, which is coarser: no task is to get less than it may. */
export function graceSeconds({ stopGraceMs }: TaskAssignment): number {
  return Math.ceil(stopGraceMs / 1_000);
}

function endpointOf({ address, address6 }: AddressAssignment): EndpointRequest {
  return {
    IPAMConfig: {
      IPv4Address: address,
      ...given('IPv6Address', address6),
    },
    MacAddress: formatMac(macOfIpv4(parseIpv4(address))),
  };
}

/** A command takes the place of the image's entry point and arguments; arguments alone, of its arguments. */
function commandOf({
  command = [],
  args = [],
}: ContainerAssignment): Pick<ContainerRequest, 'Entrypoint' | 'Cmd'> {
  if (command.length > 0) return { Entrypoint: command, Cmd: args };
  return args.length > 0 ? { Cmd: args } : {};
}

/** Who the task is, as tasks of processes know it. */
function taskVariables({ id, name, slot, serviceName }: TaskAssignment): readonly string[] {
  return [
    `WEFT_TASK_ID=${id}`,
    `WEFT_TASK_NAME=${name}`,
    `WEFT_TASK_SLOT=${slot}`,
    `WEFT_SERVICE_NAME=${serviceName}`,
  ];
}

/** Those that say whose it is cannot be set otherwise. */
function labelsOf(
  task: TaskAssignment,
  { labels }: ContainerAssignment,
  { clusterId, nodeId }: ContainerPlace,
): Readonly<Record<string, string>> {
  return {
    ...labels,
    'com.docker.swarm.task': '',
    'com.docker.swarm.task.id': task.id,
    'com.docker.swarm.task.name': task.name,
    'com.docker.swarm.service.id': task.serviceId,
    'com.docker.swarm.service.name': task.serviceName,
    ...nodeLabels(clusterId, nodeId),
    [TASK_LABEL]: task.id,
  };
}

function hostConfigOf(
  task: TaskAssignment,
  container: ContainerAssignment,
  place: ContainerPlace,
): HostConfigRequest {
  const { ulimits } = task;
  const { logDriver, mounts = [] } = container;
  return {
    NetworkMode: place.networks[0]?.name ?? 'default',
    // The managers restart what has ended.
    RestartPolicy: { Name: 'no' },
    ReadonlyRootfs: container.readOnly ?? false,
    Mounts: [...mounts, ...fileMounts(task, place)],
    ...given('GroupAdd', container.groups),
    ...given('Init', container.init),
    ...given('Isolation', container.isolation),
    ...given('OomScoreAdj', container.oomScoreAdj),
    ...given('Sysctls', container.sysctls),
    ...given('CapAdd', container.capabilityAdd),
    ...given('CapDrop', container.capabilityDrop),
    ...given('SecurityOpt', securityOptions(container.privileges ?? {})),
    ...given(
      'Ulimits',
      ulimits?.map(({ name, soft, hard }) => ({ Name: name, Soft: soft, Hard: hard })),
    ),
    ...(logDriver && { LogConfig: { Type: logDriver.name, Config: logDriver.options } }),
  };
}

function fileMounts(
  { files = [] }: TaskAssignment,
  { filePaths }: ContainerPlace,
): HostConfigRequest['Mounts'] {
  return files.map(({ path }, index) => ({
    Type: 'bind',
    Source: filePaths[index] ?? '',
    Target: path,
    ReadOnly: true,
  }));
}

/** Names are looked up by the cluster's servers unless the service names others. */
function namesOf(
  { dns, hosts }: ContainerAssignment,
  { networks }: ContainerPlace,
): Pick<HostConfigRequest, 'Dns' | 'DnsSearch' | 'DnsOptions' | 'ExtraHosts'> {
  const { nameservers = [], search = [], options = [] } = dns ?? {};
  const servers =
    nameservers.length > 0 ? nameservers : networks.flatMap((network) => network.nameservers);
  return {
    ...(servers.length === 0 ? {} : { Dns: servers }),
    ...(search.length === 0 ? {} : { DnsSearch: search }),
    ...(options.length === 0 ? {} : { DnsOptions: options }),
    ...given('ExtraHosts', hosts?.flatMap(extraHosts)),
  };
}

/** A line of hosts(5), `address name alias…`, as the engine takes it: `name:address` each. */
function extraHosts(line: string): readonly string[] {
  const [address = '', ...names] = line.trim().split(/\s+/);
  return names.map((name) => `${name}:${address}`);
}

function resourcesOf(
  { limits = {} }: TaskAssignment,
  { reservedMemoryBytes, swapBytes, memorySwappiness }: ContainerAssignment,
): Partial<HostConfigRequest> {
  const { nanoCpus, memoryBytes, pids } = limits;
  return {
    ...given('NanoCpus', nanoCpus),
    ...given('Memory', memoryBytes),
    ...(memoryBytes === undefined ? {} : given('MemorySwap', memorySwap(memoryBytes, swapBytes))),
    // More than the limit would be refused, and says no more.
    ...given('MemoryReservation', atMost(reservedMemoryBytes, memoryBytes)),
    ...given('MemorySwappiness', memorySwappiness),
    ...given('PidsLimit', pids),
  };
}

function atMost(value: number | undefined, bound: number = Infinity): number | undefined {
  return value === undefined ? undefined : Math.min(value, bound);
}

/** The engine counts memory and swap together. */
function memorySwap(memoryBytes: number, swapBytes: number | undefined): number | undefined {
  if (swapBytes === undefined || swapBytes < 0) return swapBytes;
  return memoryBytes + swapBytes;
}

/** In the words of `docker run --security-opt` (moby, container.go: applyPrivileges). */
function securityOptions(privileges: Privileges): readonly string[] | undefined {
  const {
    SELinuxContext: selinux = {},
    Seccomp: seccomp = {},
    AppArmor: appArmor = {},
  } = privileges;
  const labels = [
    selinux.Disable === true ? 'disable' : '',
    selinux.User ? `user:${selinux.User}` : '',
    selinux.Role ? `role:${selinux.Role}` : '',
    selinux.Type ? `type:${selinux.Type}` : '',
    selinux.Level ? `level:${selinux.Level}` : '',
  ].filter((label) => label !== '');
  const options = [
    ...labels.map((label) => `label=${label}`),
    ...(seccomp.Mode === 'unconfined' ? ['seccomp=unconfined'] : []),
    ...(seccomp.Mode === 'custom' ? [`seccomp=${fromBase64(seccomp.Profile ?? '')}`] : []),
    ...(appArmor.Mode === 'disabled' ? ['apparmor=unconfined'] : []),
    ...(privileges.NoNewPrivileges === true ? ['no-new-privileges=true'] : []),
  ];
  return options.length === 0 ? undefined : options;
}

/** Bytes are base64 in the API; the profile is JSON. */
function fromBase64(text: string): string {
  return Buffer.from(text, 'base64').toString('utf8');
}

/** A field, if there is a value for it. */
function given<Name extends string, Value>(
  name: Name,
  value: Value | undefined,
): { readonly [Key in Name]?: Value } {
  return (value === undefined ? {} : { [name]: value }) as { readonly [Key in Name]?: Value };
}
