import type { ContainerSpec, TaskSpec } from './api-objects.ts';
import { PathTable } from './path-pattern.ts';
import { present } from './present.ts';
import type { Section } from './section.ts';
import type { Problem } from './stack-error.ts';

const BUILD = 'images are not built here, expected one that exists';
const START_ORDER = 'services start in any order, and failed tasks are restarted';
const HOST = 'a task has its own namespaces and devices';
const CPU = 'expected deploy.resources.limits.cpus';
const MEMORY = 'expected deploy.resources.limits.memory';
const ADDRESS = 'addresses come from the cluster';
const BY_NAME = 'services on a network find each other by name';
const COMPOSE_ONLY = 'it is for docker compose on one host';
const DEVICES = 'a node chooses the devices: expected one capability and a count';
const CONTENT = 'the data comes from a file or a variable';
const TEMPLATE = 'the data is used unchanged, expected the driver golang';
const WINDOWS = 'it is for Windows containers';
const DRIVER = 'stack networks always use the overlay driver';

/** Reasons why weft ignores certain fields. Unlisted fields get {@link REASON_DEFAULT}. */
const REASONS = new PathTable<string>([
  ['name', 'the name of the stack is an argument'],
  ['models', 'models are not run here'],
  ['services.*.build', BUILD],
  ['services.*.pull_policy', BUILD],
  ['services.*.pull_refresh_after', BUILD],
  ['services.*.depends_on', START_ORDER],
  ['services.*.container_name', 'tasks are named after their service and slot'],
  ['services.*.expose', 'tasks on a network can reach each other on all ports'],
  ['services.*.links', BY_NAME],
  ['services.*.external_links', BY_NAME],
  ['services.*.credential_spec', WINDOWS],
  ['services.*.attach', COMPOSE_ONLY],
  ['services.*.develop', COMPOSE_ONLY],
  ['services.*.provider', COMPOSE_ONLY],
  ['services.*.network_mode', 'expected host or none, or networks of the stack'],
  ['services.*.mac_address', ADDRESS],
  ...['ipv4_address', 'ipv6_address', 'link_local_ips', 'mac_address', 'interface_name'].map(
    (key) => [`services.*.networks.*.${key}`, ADDRESS] as const,
  ),
  ...['priority', 'gw_priority'].map(
    (key) =>
      [`services.*.networks.*.${key}`, 'networks are attached in the order of names'] as const,
  ),
  ...['pid', 'ipc', 'uts', 'userns_mode', 'cgroup'].map(
    (key) => [`services.*.${key}`, HOST] as const,
  ),
  ...['cgroup_parent', 'device_cgroup_rules', 'volumes_from'].map(
    (key) => [`services.*.${key}`, HOST] as const,
  ),
  ...['cpu_count', 'cpu_percent', 'cpu_shares', 'cpu_quota', 'cpu_period', 'cpuset'].map(
    (key) => [`services.*.${key}`, CPU] as const,
  ),
  ...['mem_swappiness', 'memswap_limit', 'oom_kill_disable'].map(
    (key) => [`services.*.${key}`, MEMORY] as const,
  ),
  ...['', '.capabilities', '.count', '.device_ids', '.driver', '.options'].map(
    (key) => [`services.*.deploy.resources.reservations.devices.[]${key}`, DEVICES] as const,
  ),
  ['networks.*.driver', DRIVER],
  ['networks.*.enable_ipv4', 'every network has IPv4'],
  ['networks.*.ipam.driver', 'the cluster allocates the addresses'],
  ['networks.*.ipam.options', 'the cluster allocates the addresses'],
  ['secrets.*.driver', CONTENT],
  ['secrets.*.driver_opts', CONTENT],
  ['secrets.*.template_driver', TEMPLATE],
  ['configs.*.template_driver', TEMPLATE],
]);

/** Pattern that matches every Compose field name except `x-` extensions. */
const NO_EXTENSION = /^(?!x-)/;

const REASON_DEFAULT = 'cluster services do not support this key';

/**
 * Table of Compose fields that only apply to containers, and are ignored for host processes. Each
 * row has a warning text, the Compose fields and their container spec fields.
 */
const PROCESS_REASONS: readonly {
  readonly reason: string;
  readonly keys: readonly string[];
  readonly fields: readonly (keyof ContainerSpec)[];
}[] = [
  {
    reason: 'a process sees the files of its host',
    keys: ['volumes', 'tmpfs', 'read_only'],
    fields: ['Mounts', 'ReadOnly'],
  },
  {
    reason: 'a process has the privileges of its user',
    keys: ['cap_add', 'cap_drop', 'group_add', 'isolation'],
    fields: ['CapabilityAdd', 'CapabilityDrop', 'Groups', 'Isolation'],
  },
  {
    reason: 'a process is started without a terminal or init',
    keys: ['tty', 'stdin_open', 'init'],
    fields: ['TTY', 'OpenStdin', 'Init'],
  },
  {
    reason: 'a process has the /etc/hosts of its host',
    keys: ['extra_hosts'],
    fields: ['Hosts'],
  },
  {
    reason: 'a process has the kernel settings of its host',
    keys: ['sysctls', 'oom_score_adj'],
    fields: ['Sysctls', 'OomScoreAdj'],
  },
  { reason: 'the output of a process is kept by the agent', keys: ['logging'], fields: [] },
];

/** Warns about each ignored field. Call after all supported fields of `root` have been read. */
export function ignoredKeyWarnings(root: Section): Problem[] {
  return root.unread(NO_EXTENSION).map(({ place, path }) => ({
    place,
    path,
    message: `is not honoured: ${REASONS.find(path) ?? REASON_DEFAULT}`,
  }));
}

/** Warns about each field that is ignored because the service runs as a host process. */
export function processRuntimeWarnings(service: Section): Problem[] {
  return PROCESS_REASONS.flatMap(({ reason, keys }) =>
    keys.flatMap((key) => {
      const value = service.node.entries.get(key);
      if (value === undefined || !service.has(key)) return [];
      const path = [...service.path, key];
      return [{ place: value.place, path, message: `is not honoured: ${reason}` }];
    }),
  );
}

/** Removes the container-only fields, which a manager would reject for a host process. */
export function forProcess({
  ContainerSpec: container,
  LogDriver: _,
  ...rest
}: TaskSpec): TaskSpec {
  const left = Object.entries(container).filter(
    ([field]) => !PROCESS_REASONS.some(({ fields }) => fields.some((other) => other === field)),
  );
  // A bare name removes a variable of an image, and a process has no image.
  const Env = container.Env?.filter((line) => line.includes('='));
  const { Env: _all, ...kept }: ContainerSpec = Object.fromEntries(left);
  return { ...rest, ContainerSpec: { ...kept, ...present({ Env }) } };
}
