import type {
  ContainerSpec,
  FileTarget,
  HealthConfig,
  Mount,
} from '../../../protocol/docker/container-spec.ts';
import {
  isGlobal,
  isJob,
  modeOf,
  type ResourceRequirements,
  replicasOf,
  type ServiceSpec,
  type UpdateConfig,
} from '../../../protocol/docker/service-spec.ts';

/** Mapping of a Compose file. The writer omits undefined values, and empty lists and mappings. */
export type Fields = Readonly<Record<string, unknown>>;

/** Declarations at the top level of a Compose file. Each method returns the declaration's key. */
export interface Declarations {
  network(name: string): string;
  secret(name: string): string;
  config(name: string): string;
  volume(mount: Mount): string;
}

/** Compose profile of all jobs. A deployment would otherwise run each finished job again. */
export const JOBS_PROFILE = 'jobs';

/** Units of Compose durations in nanoseconds, largest first. */
const DURATION_UNITS = [
  ['h', 3_600e9],
  ['m', 60e9],
  ['s', 1e9],
  ['ms', 1e6],
] as const;

/**
 * Converts a service spec to a Compose service. Omits the fields that Compose cannot express.
 *
 * @param aliases - Further DNS names of the service on each of its networks.
 */
export function composeService(
  spec: ServiceSpec,
  aliases: readonly string[],
  declare: Declarations,
): Fields {
  const { ContainerSpec: container, Networks = [], LogDriver } = spec.TaskTemplate;
  const { Mounts = [], Secrets = [], Configs = [] } = container;
  return {
    ...processFields(container),
    ...sandboxFields(container),
    volumes: Mounts.flatMap((mount) => mountFields(mount, declare)),
    secrets: Secrets.flatMap(({ SecretName, File }) =>
      File ? [fileFields(declare.secret(SecretName), File)] : [],
    ),
    configs: Configs.flatMap(({ ConfigName, File }) =>
      File ? [fileFields(declare.config(ConfigName), File)] : [],
    ),
    networks: Object.fromEntries(
      Networks.map(({ Target, Aliases = [], DriverOpts }) => {
        const names = [...new Set([...Aliases, ...aliases])];
        const hasFields = names.length + Object.keys(DriverOpts ?? {}).length > 0;
        const fields = { aliases: names, driver_opts: DriverOpts };
        return [declare.network(Target), hasFields ? fields : null];
      }),
    ),
    ports: spec.EndpointSpec?.Ports?.map((port) => ({
      name: port.Name,
      target: port.TargetPort,
      published: port.PublishedPort || undefined,
      protocol: port.Protocol,
      mode: port.PublishMode,
    })),
    logging: { driver: LogDriver?.Name, options: LogDriver?.Options },
    profiles: isJob(spec) ? [JOBS_PROFILE] : [],
    deploy: deployFields(spec),
  };
}

function processFields(container: ContainerSpec): Fields {
  // Compose would read a variable without "=" from the operator's shell.
  const variables = (container.Env ?? []).flatMap((text) => {
    const at = text.indexOf('=');
    return at > 0 ? [[text.slice(0, at), text.slice(at + 1)]] : [];
  });
  return {
    image: container.Image,
    entrypoint: container.Command,
    command: container.Args,
    hostname: container.Hostname,
    working_dir: container.Dir,
    user: container.User,
    group_add: container.Groups,
    tty: container.TTY,
    stdin_open: container.OpenStdin,
    init: container.Init,
    stop_signal: container.StopSignal,
    stop_grace_period: duration(container.StopGracePeriod),
    healthcheck: healthFields(container.Healthcheck ?? {}),
    environment: Object.fromEntries(variables),
    labels: container.Labels,
  };
}

function healthFields(check: HealthConfig): Fields {
  return {
    test: check.Test,
    interval: duration(check.Interval),
    timeout: duration(check.Timeout),
    retries: check.Retries,
    start_period: duration(check.StartPeriod),
    start_interval: duration(check.StartInterval),
  };
}

function sandboxFields(container: ContainerSpec): Fields {
  const { Ulimits = [], Hosts = [], DNSConfig } = container;
  return {
    read_only: container.ReadOnly,
    cap_add: container.CapabilityAdd,
    cap_drop: container.CapabilityDrop,
    oom_score_adj: container.OomScoreAdj || undefined,
    sysctls: container.Sysctls,
    ulimits: Object.fromEntries(
      Ulimits.map(({ Name, Soft, Hard }) => [Name, { soft: Soft, hard: Hard }]),
    ),
    extra_hosts: Hosts.flatMap((line) => {
      const [address, name] = line.split(' ');
      return name === undefined ? [] : [`${name}=${address}`];
    }),
    dns: DNSConfig?.Nameservers,
    dns_search: DNSConfig?.Search,
    dns_opt: DNSConfig?.Options,
  };
}

function mountFields(mount: Mount, declare: Declarations): Fields[] {
  const { Type, Source, BindOptions: bind = {}, VolumeOptions: volume, TmpfsOptions } = mount;
  if (Type === 'npipe' || Type === 'cluster') return [];
  const recursive = [
    bind.NonRecursive && 'disabled',
    bind.ReadOnlyNonRecursive && 'writable',
    bind.ReadOnlyForceRecursive && 'readonly',
  ];
  return [
    {
      type: Type,
      source: Type === 'volume' && Source ? declare.volume(mount) : Source,
      target: mount.Target,
      read_only: mount.ReadOnly,
      consistency: mount.Consistency,
      bind: {
        propagation: bind.Propagation,
        create_host_path: bind.CreateMountpoint,
        recursive: recursive.find(Boolean),
      },
      volume: {
        nocopy: volume?.NoCopy,
        subpath: volume?.Subpath,
        labels: Source ? undefined : volume?.Labels,
      },
      tmpfs: { size: TmpfsOptions?.SizeBytes, mode: octal(TmpfsOptions?.Mode) },
      image: { subpath: mount.ImageOptions?.Subpath },
    },
  ];
}

function fileFields(source: string, { Name, UID, GID, Mode }: FileTarget): Fields {
  return { source, target: Name, uid: UID || undefined, gid: GID || undefined, mode: octal(Mode) };
}

function deployFields(spec: ServiceSpec): Fields {
  const { Resources = {}, RestartPolicy: restart = {}, Placement = {} } = spec.TaskTemplate;
  const job = spec.Mode?.ReplicatedJob;
  const replicas = job?.TotalCompletions ?? job?.MaxConcurrent ?? replicasOf(spec);
  return {
    mode: modeOf(spec),
    replicas: isGlobal(spec) ? undefined : replicas,
    endpoint_mode: spec.EndpointSpec?.Mode,
    labels: spec.Labels,
    resources: resourceFields(Resources),
    restart_policy: {
      condition: restart.Condition,
      delay: duration(restart.Delay),
      max_attempts: restart.MaxAttempts || undefined,
      window: duration(restart.Window || undefined),
    },
    placement: {
      constraints: Placement.Constraints,
      preferences: Placement.Preferences?.map(({ Spread }) => ({
        spread: Spread?.SpreadDescriptor,
      })),
      max_replicas_per_node: Placement.MaxReplicas,
    },
    update_config: updateFields(spec.UpdateConfig ?? {}),
    rollback_config: updateFields(spec.RollbackConfig ?? {}),
  };
}

function resourceFields({ Limits = {}, Reservations = {} }: ResourceRequirements): Fields {
  const amounts = ({ NanoCPUs, MemoryBytes }: typeof Limits) => ({
    cpus: NanoCPUs ? (NanoCPUs / 1e9).toFixed(9).replace(/\.?0+$/, '') : undefined,
    memory: MemoryBytes ? String(MemoryBytes) : undefined,
  });
  return {
    limits: { ...amounts(Limits), pids: Limits.Pids },
    reservations: {
      ...amounts(Reservations),
      generic_resources: Reservations.GenericResources?.flatMap(({ DiscreteResourceSpec: one }) =>
        one ? [{ discrete_resource_spec: { kind: one.Kind, value: one.Value } }] : [],
      ),
    },
  };
}

function updateFields(config: UpdateConfig): Fields {
  return {
    parallelism: config.Parallelism,
    delay: duration(config.Delay),
    failure_action: config.FailureAction,
    monitor: duration(config.Monitor),
    max_failure_ratio: config.MaxFailureRatio || undefined,
    order: config.Order,
  };
}

/** Formats a duration in the largest unit that loses nothing. */
function duration(ns: number | undefined): string | undefined {
  if (ns === undefined) return undefined;
  if (ns === 0) return '0s';
  const [unit, unitNs] = DURATION_UNITS.find(([, each]) => ns % each === 0) ?? ['ns', 1];
  return `${ns / unitNs}${unit}`;
}

function octal(mode: number | undefined): string | undefined {
  return mode === undefined ? undefined : `0${mode.toString(8).padStart(3, '0')}`;
}
