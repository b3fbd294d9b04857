/** Maps the fields that a manager's errors name back to lines of the Compose files. */

import type { OptionRow } from '../../../protocol/options/option.ts';
import { OPTIONS } from '../../../protocol/options/option-tables.ts';
import type { ServiceSpec } from './api-objects.ts';
import type { Referrer } from './source-files.ts';
import { entryOf, type MapNode, nearestTo, type TreeNode, type TreePath, textOf } from './tree.ts';

/** Kind of object that a stack creates. */
export type PlannedKind = 'service' | 'network' | 'secret' | 'config';

/**
 * Table of API fields, each with the Compose keys that can set the field. The longest matching
 * field wins, and then the first key that the file has.
 */
type Sources = Readonly<Record<string, string>>;

const CONTAINER: Sources = {
  Image: 'image',
  Labels: 'labels',
  ...labelSources(OPTIONS.container, ' labels'),
  Command: 'entrypoint command',
  Args: 'command',
  Hostname: 'hostname',
  Env: 'environment',
  Dir: 'working_dir',
  User: 'user',
  Groups: 'group_add',
  TTY: 'tty',
  OpenStdin: 'stdin_open',
  ReadOnly: 'read_only',
  Mounts: 'volumes tmpfs',
  StopSignal: 'stop_signal',
  StopGracePeriod: 'stop_grace_period',
  Healthcheck: 'healthcheck',
  Hosts: 'extra_hosts',
  'DNSConfig.Nameservers': 'dns',
  'DNSConfig.Search': 'dns_search',
  'DNSConfig.Options': 'dns_opt',
  Secrets: 'secrets',
  Configs: 'configs',
  OomScoreAdj: 'oom_score_adj',
  Isolation: 'isolation',
  Init: 'init',
  Sysctls: 'sysctls',
  CapabilityAdd: 'cap_add',
  CapabilityDrop: 'cap_drop',
  Ulimits: 'ulimits',
};

const TASK: Sources = {
  ...prefixed('ContainerSpec', CONTAINER),
  Resources: 'deploy.resources',
  'Resources.Limits.NanoCPUs': 'deploy.resources.limits.cpus cpus',
  'Resources.Limits.MemoryBytes': 'deploy.resources.limits.memory mem_limit',
  'Resources.Limits.Pids': 'deploy.resources.limits.pids pids_limit',
  'Resources.Reservations.NanoCPUs': 'deploy.resources.reservations.cpus',
  'Resources.Reservations.MemoryBytes': 'deploy.resources.reservations.memory mem_reservation',
  RestartPolicy: 'deploy.restart_policy restart',
  Placement: 'deploy.placement',
  'Placement.MaxReplicas': 'deploy.placement.max_replicas_per_node',
  Networks: 'networks network_mode',
  LogDriver: 'logging',
  'LogDriver.Name': 'logging.driver',
};

const SOURCES: Readonly<Record<PlannedKind, Sources>> = {
  service: {
    ...prefixed('TaskTemplate', TASK),
    Labels: 'deploy.labels',
    ...labelSources(OPTIONS.service),
    Mode: 'deploy.mode',
    'Mode.Replicated': 'deploy.replicas scale',
    'Mode.ReplicatedJob': 'deploy.replicas scale',
    UpdateConfig: 'deploy.update_config',
    RollbackConfig: 'deploy.rollback_config',
    'EndpointSpec.Mode': 'deploy.endpoint_mode',
    'EndpointSpec.Ports': 'ports',
  },
  network: {
    Name: 'name',
    Labels: 'labels',
    Options: 'driver_opts',
    EnableIPv6: 'enable_ipv6',
    Internal: 'internal',
    Attachable: 'attachable',
    IPAM: 'ipam',
  },
  secret: {
    Name: 'name',
    Labels: 'labels',
    Data: 'file environment',
    Templating: 'template_driver',
  },
  config: {
    Name: 'name',
    Labels: 'labels',
    Data: 'file environment content',
    Templating: 'template_driver',
  },
};

function labelSources(rows: readonly OptionRow[], otherKeys = ''): Sources {
  return Object.fromEntries(
    rows.flatMap(({ label, composeKey }) =>
      composeKey === undefined ? [] : [[`Labels.${label}`, composeKey + otherKeys]],
    ),
  );
}

function prefixed(prefix: string, sources: Sources): Sources {
  return Object.fromEntries(
    Object.entries(sources).map(([field, keys]) => [`${prefix}.${field}`, keys]),
  );
}

/** Service, network, secret or config of a stack, with its name in the Compose file. */
export interface PlannedObject {
  readonly kind: PlannedKind;
  readonly key: string;
  /** Spec of a service, which may have another order of list items than the file. */
  readonly spec?: ServiceSpec | undefined;
  /** Map from the name of each network in the Compose file to its name in the cluster. */
  readonly networks: ReadonlyMap<string, string>;
}

/**
 * Finds the Compose value that sets a field of an object's API request. Falls back to the nearest
 * enclosing value, and finally to the object.
 *
 * @param field - Field as the manager names it, such as `EndpointSpec.Ports[0].TargetPort`.
 */
export function locateField(model: MapNode, object: PlannedObject, field = ''): Referrer {
  const own = [`${object.kind}s`, object.key];
  const dotted = field.replaceAll(/\["?(.*?)"?\]/g, '.$1');
  const label = [...own, 'deploy', 'labels', dotted.replace(/^Labels\./, '')];
  const given = label.reduce<TreeNode | undefined>(entryOf, model);
  if (given !== undefined && dotted.startsWith('Labels.'))
    return { place: given.place, path: label };
  const [known = '', keys = ''] =
    Object.entries(SOURCES[object.kind])
      .filter(([name]) => `${dotted}.`.startsWith(`${name}.`))
      .sort(([a], [b]) => b.length - a.length)[0] ?? [];
  const rest = dotted.slice(known.length + 1);
  for (const key of keys.split(' ')) {
    const path = [...own, ...key.split('.')];
    const node = path.reduce<TreeNode | undefined>(entryOf, model);
    const inner = node && pathInside(node, key, rest, object);
    if (inner === undefined) continue;
    return { place: nearestTo(model, [...path, ...inner]).place, path: [...path, ...inner] };
  }
  return { place: nearestTo(model, own).place, path: own };
}

/**
 * Returns the path of the rest of an API field inside the value of a Compose key. Returns undefined
 * if the value lacks the list item that the field names.
 */
function pathInside(
  node: TreeNode,
  key: string,
  rest: string,
  object: PlannedObject,
): TreePath | undefined {
  const [, index, below = ''] = /^(\d+)(?:\.(.*))?$/.exec(rest) ?? [];
  const matches = index === undefined ? undefined : matcherOf(key, Number(index), object);
  if (matches === undefined) return follow(node, rest);
  const found = childrenOf(node).find(([step, child]) => matches(String(step), child));
  return found && [found[0], ...follow(found[1], below)];
}

/**
 * Returns a function that recognizes the Compose entry behind an item of a spec's list. Returns
 * undefined for a list that keeps the order of the file.
 */
function matcherOf(
  key: string,
  index: number,
  { spec, networks }: PlannedObject,
): ((name: string, node: TreeNode) => boolean) | undefined {
  if (spec === undefined) return undefined;
  const { ContainerSpec: container, Networks: attachments } = spec.TaskTemplate;
  const text = (node: TreeNode, name: string) => textOf(entryOf(node, name));
  const fileOf = (node: TreeNode) => text(node, 'target') ?? text(node, 'source');
  const port = spec.EndpointSpec.Ports[index];
  const matchers: Record<string, (name: string, node: TreeNode) => boolean> = {
    environment: (name) => container.Env?.[index]?.split('=')[0] === name,
    extra_hosts: (name) => container.Hosts?.[index]?.split(' ')[1] === name,
    ulimits: (name) => container.Ulimits?.[index]?.Name === name,
    networks: (name) => attachments[index]?.Target === networks.get(name),
    secrets: (_, node) => container.Secrets?.[index]?.File.Name === fileOf(node),
    configs: (_, node) => container.Configs?.[index]?.File.Name === fileOf(node),
    volumes: (name) => Number(name) === index,
    tmpfs: (_, node) => container.Mounts?.[index]?.Target === textOf(node)?.split(':')[0],
    cap_add: (_, node) => isCapability(container.CapabilityAdd?.[index], node),
    cap_drop: (_, node) => isCapability(container.CapabilityDrop?.[index], node),
    ports: (_, node) =>
      text(node, 'target') === String(port?.TargetPort) &&
      text(node, 'protocol') === port?.Protocol,
  };
  return matchers[key];
}

function isCapability(name: string | undefined, node: TreeNode): boolean {
  const given = textOf(node)?.trim().toUpperCase();
  return name === given || name === `CAP_${given}`;
}

/**
 * Follows dotted API names, such as `Config.0.IPRange`, into a Compose value as far as the value
 * has them. A key that contains dots, such as a label, matches as a whole.
 */
function follow(node: TreeNode, rest: string): TreePath {
  const children = childrenOf(node);
  if (children.some(([step]) => step === rest)) return [rest];
  const [first = '', ...more] = rest.split('.');
  const found = children.find(([step]) => String(step).replaceAll('_', '') === first.toLowerCase());
  return found === undefined ? [] : [found[0], ...follow(found[1], more.join('.'))];
}

function childrenOf(node: TreeNode): (readonly [string | number, TreeNode])[] {
  if (node.kind === 'scalar') return [];
  return node.kind === 'map' ? [...node.entries] : [...node.items.entries()];
}
