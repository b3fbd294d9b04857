import * as z from 'zod';
import type { Infer } from '../../core/schemas.ts';
import type { HealthConfig, Mount, Ulimit } from '../../protocol/docker/container-spec.ts';
import { isMounted } from '../../protocol/docker/named-volumes.ts';
import { signalNumber } from './engine-objects.ts';

/** The engine's default time between the stop signal and SIGKILL. */
const STOP_TIMEOUT_S = 10;

/** Requested endpoint of a container on a network (Docker `EndpointSettings`). */
export interface EndpointRequest {
  readonly IPAMConfig: { readonly IPv4Address: string; readonly IPv6Address?: string };
  /** Engines before API 1.44 ignore it, and give the first network the container's address. */
  readonly MacAddress: string;
}

/** Fields of Docker's `ContainerConfig` and `HostConfig` that tasks use. */
export interface ContainerRequest {
  readonly Image: string;
  readonly Entrypoint?: readonly string[];
  readonly Cmd?: readonly string[];
  readonly Env: readonly string[];
  readonly Labels: Readonly<Record<string, string>>;
  readonly Hostname?: string;
  readonly User?: string;
  readonly WorkingDir?: string;
  readonly Tty: boolean;
  readonly OpenStdin: boolean;
  /** Signal that stops the container. The default is the image's stop signal. */
  readonly StopSignal?: string;
  /** Delay between the container's stop signal and SIGKILL, in seconds. */
  readonly StopTimeout: number;
  readonly Healthcheck?: HealthConfig;
  readonly MacAddress?: string;
  readonly HostConfig: HostConfigRequest;
  readonly NetworkingConfig: {
    readonly EndpointsConfig: Readonly<Record<string, EndpointRequest>>;
  };
}

/** Device node of the host, and its path and cgroup permissions in a container. */
export interface DeviceMapping {
  readonly PathOnHost: string;
  readonly PathInContainer: string;
  readonly CgroupPermissions: string;
}

/** Request to one of the engine's device drivers, for GPUs or CDI devices. */
export interface DeviceRequest {
  /** Name of the driver. An empty name selects a driver by the capabilities. */
  readonly Driver: string;
  /** Number of devices, or -1 for all. */
  readonly Count?: number;
  readonly DeviceIDs?: readonly string[];
  /** Alternative sets of capabilities. The driver must have all capabilities of one set. */
  readonly Capabilities?: readonly (readonly string[])[];
  readonly Options?: Readonly<Record<string, string>>;
}

/** Fields of Docker's `HostConfig` that tasks use. */
export interface HostConfigRequest {
  readonly NetworkMode: string;
  readonly RestartPolicy: { readonly Name: 'no' };
  readonly ReadonlyRootfs: boolean;
  readonly Mounts: readonly Mount[];
  /** Bind mounts as `source:target:options`. Only this form can ask for an SELinux label. */
  readonly Binds?: readonly string[];
  readonly GroupAdd?: readonly string[];
  readonly Init?: boolean;
  readonly Isolation?: string;
  readonly OomScoreAdj?: number;
  readonly Sysctls?: Readonly<Record<string, string>>;
  readonly CapAdd?: readonly string[];
  readonly CapDrop?: readonly string[];
  readonly SecurityOpt?: readonly string[];
  readonly Privileged?: boolean;
  readonly Devices?: readonly DeviceMapping[];
  readonly DeviceRequests?: readonly DeviceRequest[];
  /** Size of /dev/shm in bytes. */
  readonly ShmSize?: number;
  /** Paths in /proc and /sys that the engine hides or protects. Absent for the engine's defaults. */
  readonly MaskedPaths?: readonly string[];
  readonly ReadonlyPaths?: readonly string[];
  readonly Ulimits?: readonly Ulimit[];
  readonly ExtraHosts?: readonly string[];
  readonly Dns?: readonly string[];
  readonly DnsSearch?: readonly string[];
  readonly DnsOptions?: readonly string[];
  readonly LogConfig?: {
    readonly Type: string;
    readonly Config: Readonly<Record<string, string>>;
  };
  /** CPU limit. The value 10^9 equals one CPU. */
  readonly NanoCpus?: number;
  /** Memory limit in bytes. `MemorySwap` and `MemoryReservation` are also in bytes. */
  readonly Memory?: number;
  /** Combined limit of memory and swap, or -1 for no limit. */
  readonly MemorySwap?: number;
  readonly MemoryReservation?: number;
  readonly MemorySwappiness?: number;
  readonly PidsLimit?: number;
}

export interface HealthResult {
  readonly exitCode: number;
  readonly output: string;
}

interface Health {
  readonly status: 'starting' | 'healthy' | 'unhealthy';
  /** Results of the container's last five health checks or fewer, oldest first. */
  readonly results: readonly HealthResult[];
}

/** State of a task's container, as the engine reports it. */
export type RunState = Infer<typeof runStateSchema>;

/** Volume that the engine has created and named for one container. */
export interface AnonymousVolume {
  readonly name: string;
  readonly path: string;
  /** True if only the image's `VOLUME` has asked for it. */
  readonly isOfImage: boolean;
}

const runStateShape = z.object({
  Id: z.string(),
  Name: z.string(),
  Created: z.string().nullish(),
  Mounts: z
    .array(z.object({ Type: z.string(), Name: z.string().nullish(), Destination: z.string() }))
    .nullish(),
  HostConfig: z
    .object({
      Mounts: z.array(z.object({ Source: z.string().nullish(), Target: z.string() })).nullish(),
    })
    .nullish(),
  State: z.object({
    Status: z.string(),
    Pid: z.number(),
    ExitCode: z.number(),
    OOMKilled: z.boolean().nullish(),
    StartedAt: z.string().nullish(),
    FinishedAt: z.string().nullish(),
    Health: z
      .object({
        Status: z.string(),
        Log: z.array(z.object({ ExitCode: z.number(), Output: z.string() })).nullish(),
      })
      .nullish(),
  }),
  Config: z.object({
    Labels: z.record(z.string(), z.string()).nullish(),
    StopSignal: z.string().nullish(),
    StopTimeout: z.number().nullish(),
    Tty: z.boolean().nullish(),
    Healthcheck: z.object({ Test: z.array(z.string()).nullish() }).nullish(),
  }),
});

/** Schema of the response to `GET /containers/{id}/json`. */
export const runStateSchema = runStateShape.transform(
  ({ Id, Name, State, Config, Created, Mounts, HostConfig }) => ({
    id: Id,
    name: Name.replace(/^\//, ''),
    labels: Config.Labels ?? {},
    /** `created`, `running`, `paused`, `restarting`, `removing`, `exited` or `dead`. */
    status: State.Status,
    /** First process, in the engine's PID namespace. 0 if the container is not running. */
    pid: State.Pid,
    /** Exit code from the container's last exit, or 0 if the container has never exited. */
    exitCode: State.ExitCode,
    outOfMemory: State.OOMKilled ?? false,
    stopSignal: signalNumber(Config.StopSignal ?? ''),
    stopTimeoutS: Config.StopTimeout ?? STOP_TIMEOUT_S,
    /** Time of the last start since the Unix epoch. Undefined if the container has never run. */
    startedAtMs: timeOf(State.StartedAt ?? ''),
    /** Time of the last exit since the Unix epoch. Undefined if the container has never exited. */
    endedAtMs: timeOf(State.FinishedAt ?? ''),
    /** Undefined without a health check. */
    health: healthOf(State, Config),
    /** True if the container has a terminal, and so one log for both output streams. */
    tty: Config.Tty ?? false,
    createdAtMs: timeOf(Created ?? '') ?? 0,
    anonymousVolumes: anonymousVolumesOf(Mounts, HostConfig),
  }),
);

type Shape = z.output<typeof runStateShape>;

function anonymousVolumesOf(mounts: Shape['Mounts'], host: Shape['HostConfig']): AnonymousVolume[] {
  const requested = host?.Mounts ?? [];
  return (mounts ?? []).flatMap(({ Type, Name: name, Destination: path }) => {
    // Such volumes get deleted, so the request and the form of the name must both agree.
    if (Type !== 'volume' || !name || !/^[0-9a-f]{64}$/.test(name)) return [];
    if (requested.some(({ Source }) => Source === name)) return [];
    return { name, path, isOfImage: !isMounted(requested, path) };
  });
}

/** Before its first start, a container with a health check has no `Health` field. */
function healthOf(
  { Health }: Shape['State'],
  { Healthcheck }: Shape['Config'],
): Health | undefined {
  const results = (Health?.Log ?? []).map(({ ExitCode, Output }) => ({
    exitCode: ExitCode,
    output: Output,
  }));
  const status = Health?.Status;
  if (status === 'healthy' || status === 'unhealthy') return { status, results };
  const [kind = 'NONE'] = Healthcheck?.Test ?? [];
  return kind === 'NONE' ? undefined : { status: 'starting', results };
}

/** Returns undefined for the year 1, which the engine uses for an unset time. */
function timeOf(text: string): number | undefined {
  const timeMs = Date.parse(text);
  return timeMs > 0 ? timeMs : undefined;
}
