// The Docker Engine does not return a service spec as it was sent: it omits most zero values and
// fills in some defaults (moby `api/types/swarm`, `daemon/cluster/convert`). Clients such as Ansible
// compare the returned spec with their own, and update the service if the two differ.

import { isLargeInteger } from '../../core/int64.ts';
import type { ContainerSpec, FileTarget, Mount, Privileges } from './container-spec.ts';
import type {
  EndpointSpec,
  Placement,
  ServiceSpec,
  TaskSpec,
  UpdateConfig,
} from './service-spec.ts';

/** Default mode of a secret or config file: read-only, as in the docker CLI. */
export const FILE_MODE = 0o444;

/** Fields that are maps of strings. An empty map is omitted, but an empty value in a map is kept. */
const MAPS: ReadonlySet<string> = new Set(['DriverOpts', 'Labels', 'Options', 'Sysctls']);
/** Fields whose zero value differs from an absent field, because Go has a pointer for them. */
const POINTERS: ReadonlySet<string> = new Set([
  'ContainerSpec.Init',
  'ContainerSpec.StopGracePeriod',
  'Replicated.Replicas',
  'ReplicatedJob.MaxConcurrent',
  'ReplicatedJob.TotalCompletions',
  'Resources.MemorySwappiness',
  'Resources.SwapBytes',
  'RestartPolicy.Delay',
  'RestartPolicy.Window',
]);

/**
 * Returns a service spec in the form in which the Docker Engine returns it. The result describes
 * the same service as `spec`. As in the engine, a port lacks `PublishedPort` if the value is 0.
 */
export function engineSpec(spec: ServiceSpec): ServiceSpec {
  const { TaskTemplate, UpdateConfig, RollbackConfig, EndpointSpec, Labels = {} } = spec;
  return {
    ...withoutZeros(spec),
    Labels,
    TaskTemplate: { ...engineTaskSpec(TaskTemplate), Runtime: 'container' },
    ...(UpdateConfig && { UpdateConfig: updateConfig(UpdateConfig) }),
    ...(RollbackConfig && { RollbackConfig: updateConfig(RollbackConfig) }),
    ...(EndpointSpec && { EndpointSpec: engineEndpointSpec(EndpointSpec) }),
  };
}

export function engineTaskSpec(spec: TaskSpec): TaskSpec {
  const { Runtime: _, RestartPolicy, Placement, ...rest } = withoutZeros(spec);
  return {
    ...rest,
    ContainerSpec: containerSpec(spec.ContainerSpec),
    ...(RestartPolicy && { RestartPolicy: { Condition: 'any', MaxAttempts: 0, ...RestartPolicy } }),
    ...(Placement && { Placement: placement(Placement) }),
    ForceUpdate: spec.ForceUpdate ?? 0,
  };
}

export function engineEndpointSpec(spec: EndpointSpec): EndpointSpec {
  return { Mode: 'vip', ...withoutZeros(spec) };
}

/**
 * Removes zeros and empty strings, lists and maps at every depth, as Go's `omitempty` does. Other
 * empty objects stay. `name` is the field that holds `object`.
 */
export function withoutZeros<T extends object>(object: T, name = ''): T {
  const entries = Object.entries(object)
    .filter(([key, value]) => POINTERS.has(`${name}.${key}`) || !isZero(key, value))
    .map(([key, value]) => [key, MAPS.has(key) ? value : innerWithoutZeros(key, value)]);
  return Object.fromEntries(entries) as T;
}

function innerWithoutZeros(name: string, value: unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => innerWithoutZeros(name, item));
  const isObject = typeof value === 'object' && value !== null && !isLargeInteger(value);
  return isObject ? withoutZeros(value, name) : value;
}

function isZero(name: string, value: unknown): boolean {
  if (!value) return true;
  return (Array.isArray(value) || MAPS.has(name)) && Object.keys(value).length === 0;
}

function placement({ Preferences = [], ...rest }: Placement): Placement {
  const spreads = Preferences.flatMap(({ Spread }) =>
    Spread === undefined ? [] : [{ Spread: { SpreadDescriptor: Spread.SpreadDescriptor ?? '' } }],
  );
  return spreads.length === 0 ? rest : { ...rest, Preferences: spreads };
}

function containerSpec(given: ContainerSpec): ContainerSpec {
  const spec = withoutZeros(given, 'ContainerSpec');
  const { Privileges, Mounts, Ulimits } = spec;
  return {
    ...spec,
    ...(Privileges && { Privileges: privileges(Privileges) }),
    ...(Mounts && { Mounts: Mounts.map(mount) }),
    ...(spec.Secrets && { Secrets: (given.Secrets ?? []).map(withFullFile) }),
    ...(spec.Configs && { Configs: (given.Configs ?? []).map(withFullFile) }),
    ...(Ulimits && {
      Ulimits: Ulimits.map(({ Name, Hard = 0, Soft = 0 }) => ({ Name, Hard, Soft })),
    }),
    Isolation: spec.Isolation ?? 'default',
  };
}

function privileges(given: Privileges): Privileges {
  const { SELinuxContext, Seccomp, AppArmor, NoNewPrivileges = false } = given;
  const shown = {
    CredentialSpec: null,
    SELinuxContext: SELinuxContext
      ? { Disable: false, User: '', Role: '', Type: '', Level: '', ...SELinuxContext }
      : null,
    ...(Seccomp && { Seccomp: { Mode: 'default', ...Seccomp } }),
    ...(AppArmor && { AppArmor: { Mode: 'default', ...AppArmor } }),
    NoNewPrivileges,
  };
  // The engine writes null for two absent objects. weft refuses every credential spec.
  return shown as unknown as Privileges;
}

/** Drops a mount's `Consistency`, which has no effect on Linux, and empty bind options. */
function mount({ Consistency: _, BindOptions = {}, ...rest }: Mount): Mount {
  const hasOptions = Object.keys(BindOptions).length > 0;
  return {
    Type: 'bind',
    ...rest,
    ...(hasOptions && { BindOptions: { Propagation: 'rprivate', ...BindOptions } }),
  };
}

function withFullFile<T extends { readonly File?: FileTarget }>(reference: T): T {
  if (reference.File === undefined) return reference;
  return { ...reference, File: { Name: '', UID: '', GID: '', Mode: FILE_MODE, ...reference.File } };
}

function updateConfig(config: UpdateConfig): UpdateConfig {
  return {
    // The API stores an absent `Parallelism` as 0. A stored spec without the field means 1.
    Parallelism: config.Parallelism ?? 1,
    FailureAction: 'pause',
    MaxFailureRatio: 0,
    Order: 'stop-first',
    ...withoutZeros(config),
  };
}
