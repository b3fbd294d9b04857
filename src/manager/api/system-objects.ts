import type {
  ClusterInfo,
  SwarmInfo,
  SwarmSpec,
  SystemInfo,
  SystemVersion,
} from '../../core/docker-api.ts';
import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { timestamp } from '../http/docker-json.ts';
import { authorityOf, issuerOf } from '../objects/cluster-ca.ts';
import { CLUSTER_NAME, RAFT } from '../spec/cluster-spec.ts';
import { clusterOf, heartbeatMsOf } from '../state/cluster.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { ClusterRecord } from '../state/records.ts';

/** What a host is, as `docker info` and `docker version` show it. */
export interface HostFacts {
  readonly hostname: string;
  readonly platform: { readonly architecture: string; readonly os: string };
  readonly resources: { readonly nanoCpus: number; readonly memoryBytes: number };
  /** Of the kernel, such as `6.12.0`. */
  readonly kernelVersion: string;
  /** Of the distribution, for people. */
  readonly operatingSystem: string;
  /** Where its state is kept. */
  readonly stateDirectory: string;
  /** What it says about itself for `engine.labels.*` constraints. */
  readonly labels?: Readonly<Record<string, string>>;
}

/** What is served: weft's own version, and those of the API. */
export interface ServedVersions {
  readonly weft: string;
  readonly api: string;
  readonly apiMin: string;
}

/** What `/info` says beside what the host is. */
export interface InfoState {
  /** weft's own. */
  readonly version: string;
  /** Of its node; empty outside a cluster. */
  readonly id: string;
  /** Tasks on this host, in all and by what became of them. */
  readonly tasks: { readonly all: number; readonly running: number; readonly ended: number };
  readonly swarm: SwarmInfo;
  /** Clients that follow events. */
  readonly eventListeners: number;
  /** Milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/** Docker's `SystemVersion` of a host without an engine. */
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

/**
 * Docker's `SystemInfo` of a host without an engine: containers are tasks, and what is about images,
 * registries and storage says that there are none.
 */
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

/** What a task's limits can be on; a client of before API 1.42 warns of every one that is missing. */
const LIMITS = {
  MemoryLimit: true,
  SwapLimit: false,
  CpuCfsPeriod: true,
  CpuCfsQuota: true,
  CPUShares: false,
  CPUSet: false,
  PidsLimit: true,
  OomKillDisable: false,
  // There is no bridge that they would be missing on.
  BridgeNfIptables: true,
  BridgeNfIp6tables: true,
} as const;

/** Docker's `SwarmInfo` of a host that is in no cluster. */
export const INACTIVE_SWARM: SwarmInfo = {
  NodeID: '',
  NodeAddr: '',
  LocalNodeState: 'inactive',
  ControlAvailable: false,
  Error: '',
  RemoteManagers: null,
};

/** `/version` has Go's names for processors, unlike `/info`. */
function enginePlatform({ platform }: HostFacts): HostFacts['platform'] {
  const names: Readonly<Record<string, string>> = { x86_64: 'amd64', aarch64: 'arm64' };
  return { os: platform.os, architecture: names[platform.architecture] ?? platform.architecture };
}

/** Docker's `ClusterInfo`. */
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
    DefaultAddrPool: [...cluster.addressPools, ...(cluster.addressPools6 ?? [])],
    SubnetSize: cluster.subnetPrefix,
    DataPathPort: cluster.dataPathPort,
  };
}

/** Docker's `SwarmSpec`, such that it can be given back as it is. */
function clusterSpecObject(cluster: ClusterRecord): SwarmSpec {
  return {
    Name: CLUSTER_NAME,
    Labels: cluster.labels ?? {},
    Orchestration: { TaskHistoryRetentionLimit: cluster.taskHistoryLimit },
    Raft: RAFT,
    Dispatcher: { HeartbeatPeriod: heartbeatMsOf(cluster) * NANOSECONDS_PER_MS },
    CAConfig: {
      NodeCertExpiry: cluster.certificateLifeMs * NANOSECONDS_PER_MS,
      ...(cluster.forceRotate ? { ForceRotate: cluster.forceRotate } : {}),
    },
    TaskDefaults: {},
    EncryptionConfig: { AutoLockManagers: cluster.autolock === true },
  };
}
