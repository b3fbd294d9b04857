import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import type {
  ClusterInfo,
  SwarmInfo,
  SwarmSpec,
  SystemInfo,
  SystemVersion,
} from '../../protocol/docker/docker-api.ts';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { ENCRYPTION_OPTION } from '../../protocol/options/cluster-labels.ts';
import { CLUSTER_NAME, reportedSettings } from '../spec/cluster-spec.ts';
import { clusterOf } from '../state/cluster.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { ClusterRecord } from '../state/records.ts';
import { authorityOf, issuerOf } from '../trust/cluster-ca.ts';

/** Form of the IPv6 address pool that weft generates: a unique local /48 (RFC 4193). */
const GENERATED_POOL = /^fd[\da-f]{2}:.*\/48$/;

/** Properties of a host that `docker info` and `docker version` show. */
export interface HostFacts {
  readonly hostname: string;
  readonly platform: { readonly architecture: string; readonly os: string };
  readonly resources: { readonly nanoCpus: number; readonly memoryBytes: number };
  /** Kernel version, such as `6.12.0`. */
  readonly kernelVersion: string;
  /** Display name of the Linux distribution. */
  readonly operatingSystem: string;
  readonly stateDirectory: string;
  /** Host labels that `engine.labels.*` constraints match. */
  readonly labels?: Readonly<Record<string, string>>;
}

export interface ServedVersions {
  readonly weft: string;
  readonly api: string;
  readonly apiMin: string;
}

/** Agent state that `/info` reports in addition to the host's properties. */
export interface InfoState {
  /** Version of weft on this host. */
  readonly version: string;
  /** Node ID of this host. Empty outside a cluster. */
  readonly id: string;
  /** Number of tasks on this host: total, running and finished. */
  readonly tasks: { readonly all: number; readonly running: number; readonly ended: number };
  readonly swarm: SwarmInfo;
  /** Number of clients with an open event stream. */
  readonly eventListeners: number;
  /** Current time in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/** Builds the response of `GET /version` for a host without a Docker Engine. */
export function versionObject(host: HostFacts, versions: ServedVersions): SystemVersion {
  const { architecture, os } = enginePlatform(host);
  const { weft: Version, api: ApiVersion, apiMin: MinAPIVersion } = versions;
  const details = {
    ApiVersion,
    MinAPIVersion,
    Os: os,
    Arch: architecture,
    KernelVersion: host.kernelVersion,
  };
  return {
    Platform: { Name: 'weft' },
    Version,
    ...details,
    GitCommit: '',
    GoVersion: '',
    BuildTime: '',
    Components: [{ Name: 'weft', Version, Details: details }],
  };
}

/** Builds `GET /info` for a host without a Docker Engine. Tasks count as containers. */
export function infoObject(host: HostFacts, state: InfoState): SystemInfo {
  const { tasks } = state;
  return {
    ID: state.id,
    Containers: tasks.all,
    ContainersRunning: tasks.running,
    ContainersPaused: 0,
    ContainersStopped: tasks.ended,
    Images: 0,
    Driver: 'none',
    DriverStatus: [],
    DockerRootDir: host.stateDirectory,
    Plugins: { Volume: [], Network: ['overlay'], Authorization: [], Log: ['json-file'] },
    ...LIMITS,
    IPv4Forwarding: true,
    Debug: false,
    NFd: 0,
    NGoroutines: 0,
    SystemTime: new Date(state.nowMs).toISOString(),
    LoggingDriver: 'json-file',
    CgroupDriver: 'none',
    NEventsListener: state.eventListeners,
    KernelVersion: host.kernelVersion,
    OperatingSystem: host.operatingSystem,
    OSVersion: '',
    OSType: host.platform.os,
    Architecture: host.platform.architecture,
    NCPU: Math.ceil(host.resources.nanoCpus / 1e9),
    MemTotal: host.resources.memoryBytes,
    IndexServerAddress: '',
    RegistryConfig: { InsecureRegistryCIDRs: [], IndexConfigs: {}, Mirrors: [] },
    GenericResources: [],
    HttpProxy: '',
    HttpsProxy: '',
    NoProxy: '',
    Name: host.hostname,
    Labels: Object.entries(host.labels ?? {}).map(([name, value]) => `${name}=${value}`),
    ExperimentalBuild: false,
    ServerVersion: state.version,
    Runtimes: { process: { path: '' } },
    DefaultRuntime: 'process',
    Swarm: state.swarm,
    LiveRestoreEnabled: true,
    Isolation: '',
    InitBinary: '',
    ContainerdCommit: { ID: '' },
    RuncCommit: { ID: '' },
    InitCommit: { ID: '' },
    SecurityOptions: [],
    DefaultAddressPools: [],
    Warnings: [],
    CDISpecDirs: [],
  };
}

/** Supported resource limits. Clients older than API 1.42 warn about each missing one. */
const LIMITS = {
  MemoryLimit: true,
  SwapLimit: false,
  CpuCfsPeriod: true,
  CpuCfsQuota: true,
  CPUShares: false,
  CPUSet: false,
  PidsLimit: true,
  OomKillDisable: false,
  // weft uses no Linux bridge. These values only suppress the warnings of Docker clients.
  BridgeNfIptables: true,
  BridgeNfIp6tables: true,
} as const;

/** `Swarm` field of `GET /info` for a host outside any cluster. */
export const INACTIVE_SWARM: SwarmInfo = {
  NodeID: '',
  NodeAddr: '',
  LocalNodeState: 'inactive',
  ControlAvailable: false,
  Error: '',
  RemoteManagers: null,
};

/** Returns Go's architecture names, such as `amd64`, which `/version` uses and `/info` not. */
function enginePlatform({ platform }: HostFacts): HostFacts['platform'] {
  const names: Readonly<Record<string, string>> = { x86_64: 'amd64', aarch64: 'arm64' };
  return { os: platform.os, architecture: names[platform.architecture] ?? platform.architecture };
}

export function clusterObject(state: ClusterState): ClusterInfo {
  const cluster = clusterOf(state);
  const authority = authorityOf(state);
  const { subject, publicKey } = issuerOf(authority);
  return {
    ID: cluster.id,
    Version: { Index: state.revisionOf(CLUSTER_KEY) },
    CreatedAt: timestamp(cluster.createdAtMs),
    UpdatedAt: timestamp(cluster.updatedAtMs),
    Spec: clusterSpecObject(cluster),
    TLSInfo: {
      TrustRoot: authority.root.certificate,
      CertIssuerSubject: subject,
      CertIssuerPublicKey: publicKey,
    },
    RootRotationInProgress: authority.rotation !== undefined,
    DefaultAddrPool: [...cluster.addressPools, ...chosenPools6(cluster)],
    SubnetSize: cluster.subnetPrefix,
    DataPathPort: cluster.dataPathPort,
  };
}

/** Returns the IPv6 address pools that the operator chose. Docker has no default IPv6 pool. */
function chosenPools6({ addressPools6 = [], hasChosenPools6 }: ClusterRecord): readonly string[] {
  const isGenerated =
    hasChosenPools6 !== true &&
    addressPools6.length === 1 &&
    addressPools6.every((pool) => GENERATED_POOL.test(pool));
  return isGenerated ? [] : addressPools6;
}

/** Builds the cluster's `SwarmSpec`. A client can send the spec back unchanged in an update. */
function clusterSpecObject(cluster: ClusterRecord): SwarmSpec {
  const { encryption } = cluster;
  const { [ENCRYPTION_OPTION.label]: _, ...labels } = cluster.labels ?? {};
  return {
    Name: CLUSTER_NAME,
    Labels: { ...labels, ...(encryption && { [ENCRYPTION_OPTION.label]: encryption }) },
    ...reportedSettings(cluster),
    CAConfig: {
      NodeCertExpiry: cluster.certificateLifeMs * NANOSECONDS_PER_MS,
      ...(cluster.forceRotate ? { ForceRotate: cluster.forceRotate } : {}),
    },
    EncryptionConfig: { AutoLockManagers: cluster.autolock === true },
  };
}
