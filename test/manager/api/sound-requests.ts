import { ATTACH_REQUEST, ATTACHMENT_KEY } from '../../support/samples/attachment-samples.ts';
import type { ApiRequest } from './api-lab.ts';

/** Placeholders for the IDs of a lab's secret and config. */
export const SECRET_ID = '@secret';
export const CONFIG_ID = '@config';

const ETCD = {
  Endpoints: ['https://192.0.2.9:2379'],
  Prefix: 'weft/',
  User: 'weft',
  Password: 'x',
};

/**
 * Valid request bodies with most fields set, by operation ID. Tests make one value invalid at a
 * time.
 */
export const BODIES: Readonly<Record<string, unknown>> = {
  ServiceCreate: service('new'),
  ServiceUpdate: service('web'),
  ServiceRun: { Command: ['true'], Entrypoint: 'env' },
  NetworkCreate: {
    Name: 'new',
    Driver: 'overlay',
    Scope: 'swarm',
    Attachable: true,
    EnableIPv4: true,
    EnableIPv6: true,
    IPAM: {
      Driver: 'default',
      Config: [
        {
          Subnet: '10.20.0.0/16',
          IPRange: '10.20.5.0/24',
          Gateway: '10.20.0.1',
          AuxiliaryAddresses: { key: '10.20.5.9' },
        },
      ],
    },
    Options: { encrypted: '' },
    Labels: { key: 'value' },
  },
  NodeUpdate: { Role: 'worker', Availability: 'active', Labels: { key: 'value' } },
  SecretCreate: { Name: 'new', Labels: { key: 'value' }, Data: btoa('secret') },
  SecretUpdate: { Name: 'key', Labels: { key: 'other' } },
  ConfigCreate: { Name: 'new', Labels: { key: 'value' }, Data: btoa('config') },
  ConfigUpdate: { Name: 'conf', Labels: { key: 'other' } },
  SwarmInit: {
    ListenAddr: '0.0.0.0:2377',
    AdvertiseAddr: '192.0.2.1',
    DataPathPort: 4789,
    DefaultAddrPool: ['10.0.0.0/8'],
    SubnetSize: 24,
    Gossip: { Encryption: true, Profile: 'lan', Compression: true, Label: 'x', KeyRotation: 0 },
    State: { Etcd: ETCD },
    Restore: { Path: '/var/backups/weft', Secret: 'SWMKEY-1-x' },
  },
  SwarmJoin: {
    ListenAddr: '0.0.0.0:2377',
    RemoteAddrs: ['192.0.2.1:2377'],
    JoinToken: 'SWMTKN-1-a-b',
  },
  SwarmUpdate: { Name: 'default', Orchestration: { TaskHistoryRetentionLimit: 5 } },
  SwarmUnlock: { UnlockKey: 'SWMKEY-1-x' },
  DryRun: { Changes: [{ Action: 'create', Kind: 'network', ID: 'a', Spec: { Name: 'a' } }] },
  AddressCreate: { Address: '198.51.100.1', Service: 'web', Constraints: ['node.role==worker'] },
  AddressPoolCreate: {
    Name: 'public',
    Ranges: ['198.51.100.16/28'],
    Constraints: ['node.role==worker'],
  },
  HttpEnable: {
    Acme: true,
    Email: 'ops@example.com',
    AcmeDirectory: 'https://ca.test/directory',
    AcmeCA: '-----BEGIN CERTIFICATE-----',
    Runtime: 'docker',
    Image: 'haproxy',
    Constraints: ['node.role==worker'],
    Addresses: ['198.51.100.2'],
    From: ['192.0.2.0/24'],
  },
  HttpRenew: { Hosts: ['shop.example.com'] },
  ChangeWait: { Revision: 1, Objects: ['a'.repeat(25)], TimeoutMs: 0 },
  NetworkUpdate: { DenyByDefault: 'trial' },
  StoreMigrate: { Etcd: ETCD },
  StoreBackup: { Path: '/var/backups/weft', Secret: 'SWMKEY-1-x' },
  StoreExport: { Secret: 'SWMKEY-1-x' },
  Trace: {
    source: 'web.1',
    destination: 'db',
    protocol: 'tcp',
    port: 5432,
    network: 'app',
    ipv6: false,
    timeoutMs: 100,
  },
  AttachmentCreate: ATTACH_REQUEST,
  AttachmentDelete: ATTACHMENT_KEY,
  AttachmentCheck: ATTACHMENT_KEY,
  AttachmentPrune: { cniNetwork: 'podman', keep: [{ containerId: 'c1', ifName: 'eth0' }] },
  GossipKeyInstall: { Key: btoa('0123456789abcdef') },
};

/** Requests without which an operation's valid body is refused, by operation ID. */
export const PREPARATIONS: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  HttpRenew: {
    HttpEnable: { Email: 'ops@example.com' },
    ServiceCreate: {
      Name: 'shop',
      Labels: { 'weft.http': 'shop.example.com:80' },
      TaskTemplate: { ContainerSpec: { Image: 'shop' } },
    },
  },
};

/** Valid path and query parameters, by operation ID. Tests make one value invalid at a time. */
export const REQUESTS: Readonly<Record<string, ApiRequest>> = {
  NodeInspect: { id: 'alpha' },
  NodeUpdate: { id: 'beta' },
  NetworkInspect: { id: 'app' },
  NetworkUpdate: { id: 'app' },
  ServiceInspect: { id: 'web' },
  ServiceUpdate: { id: 'web' },
  ServiceContinue: { id: 'web' },
  ServiceRun: { id: 'web' },
  ServiceLogs: { id: 'web', query: { stdout: '1' } },
  SecretInspect: { id: 'key' },
  SecretUpdate: { id: 'key' },
  ConfigInspect: { id: 'conf' },
  ConfigUpdate: { id: 'conf' },
  TaskLogs: { query: { stdout: '1' } },
  Capture: { query: { id: 'a', network: 'app' } },
  RulesCheck: { query: { from: 'web', to: 'db' } },
  RecordedPackets: { query: { sinceMs: '60000' } },
  FailedTaskPackets: { query: { task: 'web.1' } },
  NameLookup: { query: { name: 'web' } },
};

function service(name: string): unknown {
  const policy = {
    Parallelism: 1,
    Delay: 1_000_000_000,
    Monitor: 1_000_000_000,
    MaxFailureRatio: 0.1,
    Order: 'start-first',
  };
  const file = { Name: 'file', UID: '0', GID: '0', Mode: 0o444 };
  return {
    Name: name,
    Labels: { 'weft.runtime': 'process', key: 'value' },
    TaskTemplate: {
      ContainerSpec: {
        Image: 'image',
        Labels: { key: 'value' },
        Command: ['/bin/server'],
        Args: ['--verbose'],
        Hostname: 'host',
        Env: ['NAME=value'],
        Dir: '/tmp',
        User: 'nobody',
        StopSignal: 'SIGTERM',
        StopGracePeriod: 1_000_000_000,
        Healthcheck: { Test: ['CMD', 'true'], Interval: 1_000_000_000, Timeout: 1_000_000_000 },
        Secrets: [{ SecretID: SECRET_ID, SecretName: 'key', File: file }],
        Configs: [{ ConfigID: CONFIG_ID, ConfigName: 'conf', File: file }],
        Ulimits: [{ Name: 'nofile', Soft: 1_024, Hard: 2_048 }],
      },
      Resources: {
        Limits: { NanoCPUs: 500_000_000, MemoryBytes: 33_554_432, Pids: 100 },
        Reservations: { NanoCPUs: 100_000_000, MemoryBytes: 16_777_216 },
      },
      RestartPolicy: { Condition: 'any', Delay: 1_000_000_000, MaxAttempts: 3, Window: 0 },
      Placement: {
        Constraints: ['node.role==worker'],
        Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.rack' } }],
        MaxReplicas: 2,
        Platforms: [{ Architecture: 'amd64', OS: 'linux' }],
      },
      Networks: [{ Target: 'app', Aliases: ['alias'] }],
      ForceUpdate: 0,
      Runtime: 'container',
    },
    Mode: { Replicated: { Replicas: 2 } },
    UpdateConfig: { ...policy, FailureAction: 'rollback' },
    RollbackConfig: { ...policy, FailureAction: 'pause' },
    EndpointSpec: {
      Mode: 'vip',
      Ports: [
        {
          Name: 'http',
          Protocol: 'tcp',
          TargetPort: 80,
          PublishedPort: name === 'web' ? 8080 : 8081,
          PublishMode: 'ingress',
        },
      ],
    },
  };
}
