import { test } from 'tap';
import { serviceSpec } from '../../support/manager/manager-lab.ts';
import { ApiDocument } from '../../support/manager/openapi.ts';
import { ATTACH_REQUEST, ATTACHMENT_KEY } from '../../support/samples/attachment-samples.ts';
import { ApiLab, type ApiRequest, type HostRole } from './api-lab.ts';

/**
 * API version prefixes to test: none, the oldest, the versions of Debian's and Docker's CLI, and
 * the newest.
 */
const PREFIXES = ['', '/v1.24', '/v1.41', '/v1.47', '/v1.54'];

const NETWORK = {
  Name: 'app',
  Driver: 'overlay',
  Attachable: true,
  EnableIPv6: true,
  IPAM: { Config: [{ Subnet: '10.20.0.0/16', IPRange: '10.20.5.0/24' }] },
  Labels: { team: 'blue' },
};
const SERVICE = serviceSpec('web', 2, {
  networks: ['app'],
  ports: [{ TargetPort: 80, PublishedPort: 8080 }],
  task: { RestartPolicy: { Condition: 'any', MaxAttempts: 3 }, Placement: { MaxReplicas: 4 } },
});
const CANARY = {
  ...SERVICE,
  Labels: { 'weft.runtime': 'process', 'weft.canary': '10%' },
  TaskTemplate: { ...(SERVICE.TaskTemplate as object), ForceUpdate: 1 },
};
const SECRET = { Name: 'key', Labels: { team: 'blue' }, Data: btoa('top secret') };
const CONFIG = { Name: 'conf', Labels: { team: 'blue' }, Data: btoa('setting = 1') };
const POOL = { Name: 'public', Ranges: ['198.51.100.16/28'] };
const FILTERS = { filters: '{"label":["team=blue"]}' };
const UNKNOWN_FILTER = { filters: '{"colour":["blue"]}' };
const LOGS = { stdout: '1', stderr: '1', tail: '10' };
const GOSSIP_KEY = btoa('0123456789abcdef');

/** API request with its expected status. */
interface Step extends ApiRequest {
  readonly operation: string;
  readonly status: number;
  /** Operation that inspects the object, so that an update can send the current version. */
  readonly current?: string;
  /** List operation whose first result is the target of this request. */
  readonly first?: string;
}

/**
 * Successful and refused requests for every operation of a manager. Later steps depend on earlier
 * steps.
 */
const STEPS: readonly Step[] = [
  { operation: 'SystemPing', status: 200 },
  { operation: 'SystemPingHead', status: 200 },
  { operation: 'SystemVersion', status: 200 },
  { operation: 'SystemInfo', status: 200 },
  { operation: 'OpenApi', status: 200 },
  { operation: 'SwarmInspect', status: 200 },
  { operation: 'SwarmInit', body: { ListenAddr: '0.0.0.0:2377' }, status: 503 },
  {
    operation: 'SwarmJoin',
    body: {
      ListenAddr: '0.0.0.0:2377',
      RemoteAddrs: ['192.0.2.1:2377'],
      JoinToken: 'SWMTKN-1-a-b',
    },
    status: 503,
  },
  { operation: 'SwarmUpdate', current: 'SwarmInspect', body: { Name: 'default' }, status: 200 },
  { operation: 'SwarmUpdate', query: { version: '1' }, body: { Name: 'default' }, status: 409 },
  { operation: 'SwarmUpdate', query: { version: 'x' }, body: { Name: 'default' }, status: 400 },
  { operation: 'SwarmUnlockkey', status: 200 },
  { operation: 'SwarmUnlock', body: { UnlockKey: 'SWMKEY-1-x' }, status: 409 },

  { operation: 'NodeList', query: { filters: '{"role":["manager"]}' }, status: 200 },
  { operation: 'NodeList', query: UNKNOWN_FILTER, status: 400 },
  { operation: 'NodeInspect', id: 'alpha', status: 200 },
  { operation: 'NodeInspect', status: 404 },
  {
    operation: 'NodeUpdate',
    id: 'beta',
    current: 'NodeInspect',
    body: { Role: 'worker', Availability: 'active', Labels: { rack: '1' } },
    status: 200,
  },
  {
    operation: 'NodeUpdate',
    id: 'beta',
    query: { version: '1' },
    body: { Role: 'worker', Availability: 'active' },
    status: 409,
  },
  {
    operation: 'NodeUpdate',
    body: { Role: 'worker', Availability: 'active' },
    query: { version: '1' },
    status: 404,
  },
  { operation: 'NodeDelete', status: 404 },
  { operation: 'NodeDelete', id: 'beta', status: 400 },

  { operation: 'NetworkCreate', body: NETWORK, status: 201 },
  { operation: 'NetworkCreate', body: NETWORK, status: 409 },
  { operation: 'NetworkCreate', body: { ...NETWORK, Name: '' }, status: 400 },
  { operation: 'NetworkList', query: FILTERS, status: 200 },
  { operation: 'NetworkList', query: UNKNOWN_FILTER, status: 400 },
  { operation: 'NetworkInspect', id: 'app', status: 200 },
  { operation: 'NetworkInspect', status: 404 },
  { operation: 'NetworkDelete', status: 404 },
  { operation: 'NetworkPrune', query: { filters: '{"label":["team=red"]}' }, status: 200 },
  { operation: 'NetworkPrune', query: UNKNOWN_FILTER, status: 400 },

  { operation: 'SecretCreate', body: SECRET, status: 201 },
  { operation: 'SecretCreate', body: SECRET, status: 409 },
  { operation: 'SecretCreate', body: { ...SECRET, Data: '!' }, status: 400 },
  { operation: 'SecretList', query: FILTERS, status: 200 },
  { operation: 'SecretList', query: UNKNOWN_FILTER, status: 400 },
  { operation: 'SecretInspect', id: 'key', status: 200 },
  { operation: 'SecretInspect', status: 404 },
  {
    operation: 'SecretUpdate',
    id: 'key',
    current: 'SecretInspect',
    body: { Name: 'key', Labels: { team: 'red' } },
    status: 200,
  },
  {
    operation: 'SecretUpdate',
    id: 'key',
    query: { version: '1' },
    body: { Name: 'key' },
    status: 409,
  },
  { operation: 'SecretUpdate', query: { version: '1' }, body: { Name: 'key' }, status: 404 },

  { operation: 'ConfigCreate', body: CONFIG, status: 201 },
  { operation: 'ConfigCreate', body: CONFIG, status: 409 },
  { operation: 'ConfigCreate', body: { ...CONFIG, Data: '!' }, status: 400 },
  { operation: 'ConfigList', query: FILTERS, status: 200 },
  { operation: 'ConfigList', query: UNKNOWN_FILTER, status: 400 },
  { operation: 'ConfigInspect', id: 'conf', status: 200 },
  { operation: 'ConfigInspect', status: 404 },
  {
    operation: 'ConfigUpdate',
    id: 'conf',
    current: 'ConfigInspect',
    body: { Name: 'conf', Labels: { team: 'red' } },
    status: 200,
  },
  {
    operation: 'ConfigUpdate',
    id: 'conf',
    query: { version: '1' },
    body: { Name: 'conf' },
    status: 409,
  },
  { operation: 'ConfigUpdate', query: { version: '1' }, body: { Name: 'conf' }, status: 404 },

  { operation: 'ServiceCreate', body: SERVICE, status: 201 },
  { operation: 'ServiceCreate', body: SERVICE, status: 409 },
  { operation: 'ServiceCreate', body: { ...SERVICE, Name: '-' }, status: 400 },
  { operation: 'AddressPoolCreate', body: POOL, status: 201 },
  { operation: 'AddressPoolCreate', body: POOL, status: 409 },
  { operation: 'AddressCreate', body: { Address: 'public', Service: 'web' }, status: 201 },
  { operation: 'AddressCreate', body: { Address: '127.0.0.1' }, status: 400 },
  { operation: 'AddressList', status: 200 },
  { operation: 'AddressInspect', id: '198.51.100.16', status: 200 },
  { operation: 'AddressInspect', status: 404 },
  { operation: 'AddressPoolList', status: 200 },
  { operation: 'AddressPoolInspect', id: 'public', status: 200 },
  { operation: 'AddressPoolDelete', id: 'public', status: 400 },
  { operation: 'ServiceList', query: { filters: '{"name":["web"]}', status: '1' }, status: 200 },
  { operation: 'ServiceList', query: UNKNOWN_FILTER, status: 400 },
  { operation: 'ServiceInspect', id: 'web', query: { insertDefaults: '1' }, status: 200 },
  { operation: 'ServiceInspect', status: 404 },
  { operation: 'ServiceUpdate', id: 'web', current: 'ServiceInspect', body: SERVICE, status: 200 },
  { operation: 'ServiceUpdate', id: 'web', query: { version: '1' }, body: SERVICE, status: 409 },
  { operation: 'ServiceUpdate', query: { version: '1' }, body: SERVICE, status: 404 },
  { operation: 'ServiceContinue', id: 'web', current: 'ServiceInspect', status: 400 },
  { operation: 'ServiceUpdate', id: 'web', current: 'ServiceInspect', body: CANARY, status: 200 },
  { operation: 'ServiceInspect', id: 'web', status: 200 },
  { operation: 'ServiceContinue', id: 'web', query: { version: '1' }, status: 409 },
  { operation: 'ServiceContinue', id: 'web', current: 'ServiceInspect', status: 204 },
  { operation: 'ServiceContinue', query: { version: '1' }, status: 404 },
  { operation: 'ServiceRun', id: 'web', body: { Command: [] }, status: 400 },
  { operation: 'ServiceRun', body: { Command: ['true'] }, status: 404 },
  { operation: 'RunStop', status: 404 },
  { operation: 'ServiceLogs', id: 'web', query: LOGS, status: 200 },
  { operation: 'ServiceLogs', id: 'web', status: 400 },
  { operation: 'ServiceLogs', query: LOGS, status: 404 },

  { operation: 'TaskList', query: { filters: '{"service":["web"]}' }, status: 200 },
  { operation: 'TaskList', query: UNKNOWN_FILTER, status: 400 },
  { operation: 'TaskInspect', first: 'TaskList', status: 200 },
  { operation: 'TaskInspect', status: 404 },
  { operation: 'TaskLogs', first: 'TaskList', query: LOGS, status: 200 },
  { operation: 'TaskLogs', query: LOGS, status: 404 },

  { operation: 'NetworkInspect', id: 'app', query: { verbose: '1' }, status: 200 },
  { operation: 'NetworkDelete', id: 'app', status: 400 },
  { operation: 'NetworkDelete', id: 'ingress', status: 400 },
  { operation: 'SystemEvents', query: { since: '0', until: '1' }, status: 200 },
  { operation: 'SystemEvents', query: UNKNOWN_FILTER, status: 400 },

  { operation: 'AddressDelete', id: '198.51.100.16', status: 204 },
  { operation: 'AddressPoolDelete', id: 'public', status: 204 },
  { operation: 'ServiceDelete', id: 'web', status: 200 },
  { operation: 'ServiceDelete', id: 'web', status: 404 },
  { operation: 'NetworkDelete', id: 'app', status: 204 },
  { operation: 'SecretDelete', id: 'key', status: 204 },
  { operation: 'SecretDelete', id: 'key', status: 404 },
  { operation: 'ConfigDelete', id: 'conf', status: 204 },
  { operation: 'ConfigDelete', id: 'conf', status: 404 },
  { operation: 'NodeDelete', id: 'beta', query: { force: '1' }, status: 200 },

  { operation: 'WeftStatus', status: 200 },
  { operation: 'DashboardAccess', status: 200 },
  {
    operation: 'DryRun',
    body: { Changes: [{ Action: 'create', Kind: 'service', ID: 'a', Spec: { Name: '-' } }] },
    status: 200,
  },
  { operation: 'DryRun', body: { Changes: [{ Action: 'scale' }] }, status: 400 },
  { operation: 'NetworkUpdate', id: 'ingress', body: { DenyByDefault: 'false' }, status: 204 },
  { operation: 'NetworkUpdate', id: 'ingress', body: { DenyByDefault: 'yes' }, status: 400 },
  { operation: 'NetworkUpdate', id: 'nothing', body: { DenyByDefault: 'true' }, status: 404 },
  { operation: 'ShutdownPrepare', status: 200 },
  { operation: 'StoreInspect', status: 200 },
  { operation: 'StoreMigrate', body: { HighlyAvailable: true }, status: 204 },
  { operation: 'StoreMigrate', body: { Etcd: { Endpoints: [] } }, status: 400 },
  { operation: 'StoreBackup', body: { Path: '/var/backups/weft' }, status: 204 },
  { operation: 'StoreBackup', body: { Path: 'weft' }, status: 400 },
  { operation: 'StoreExport', body: { Secret: 'known' }, status: 200 },
  { operation: 'Capture', query: { id: 'a', network: 'app' }, status: 200 },
  { operation: 'Trace', body: { source: 'a', destination: 'b', protocol: 'ping' }, status: 200 },
  { operation: 'Trace', body: { source: 'a', destination: 'b', protocol: 'tcp' }, status: 400 },
  { operation: 'EndpointsConfirm', query: { service: 'web' }, status: 200 },
  { operation: 'EndpointsConfirm', query: { service: '' }, status: 400 },
  { operation: 'Capture', query: { id: 'a' }, status: 400 },
  { operation: 'RecordedPackets', query: { sinceMs: '60000' }, status: 200 },
  { operation: 'RecordedPackets', query: { sinceMs: '0' }, status: 400 },
  { operation: 'FailedTaskList', status: 200 },
  { operation: 'FailedTaskPackets', query: { task: 'web.1' }, status: 200 },
  { operation: 'CaptureEnd', id: 'runs', status: 204 },
  { operation: 'CaptureEnd', status: 404 },
  { operation: 'Flows', status: 200 },
  { operation: 'Flows', query: { limit: 'x' }, status: 400 },
  { operation: 'FlowRecords', query: { terms: 'from:web' }, status: 200 },
  { operation: 'FlowRecords', query: { terms: 'port:x' }, status: 400 },
  { operation: 'Endpoints', status: 200 },
  { operation: 'EndpointDigests', status: 200 },
  { operation: 'Rules', status: 200 },
  { operation: 'RulesCheck', query: { from: 'web', to: 'db' }, status: 200 },
  { operation: 'RulesCheck', query: { from: 'web' }, status: 400 },
  { operation: 'Doctor', status: 200 },
  { operation: 'Doctor', query: { allPairs: 'x' }, status: 400 },
  { operation: 'Names', status: 200 },
  { operation: 'NameLookup', query: { name: 'web' }, status: 200 },
  { operation: 'NameLookup', query: { name: 'web', type: 'any' }, status: 400 },
  { operation: 'AttachmentList', status: 200 },
  { operation: 'AttachmentCreate', body: ATTACH_REQUEST, status: 200 },
  { operation: 'AttachmentCreate', body: { ...ATTACH_REQUEST, ifName: 'a b' }, status: 400 },
  { operation: 'AttachmentCheck', body: ATTACHMENT_KEY, status: 200 },
  { operation: 'AttachmentDelete', body: ATTACHMENT_KEY, status: 204 },
  { operation: 'AttachmentPrune', body: { cniNetwork: 'podman', keep: [] }, status: 200 },
  { operation: 'AttachmentReady', query: { network: 'app' }, status: 204 },
  { operation: 'AttachmentReady', query: { network: '' }, status: 400 },
  { operation: 'HttpEnable', body: {}, status: 400 },
  { operation: 'HttpEnable', body: { Acme: false, Runtime: 'process' }, status: 200 },
  { operation: 'HttpRenew', body: { Hosts: ['a.test'] }, status: 400 },
  { operation: 'HttpList', status: 200 },
  { operation: 'HttpDisable', status: 204 },
  { operation: 'ScalingList', status: 200 },
  { operation: 'NodeVolumeList', status: 200 },
  { operation: 'NodeVolumeReleaseCheck', status: 404 },
  { operation: 'NodeVolumeRelease', status: 404 },
  { operation: 'LogsMerged', query: { tasks: 'gone' }, status: 200 },
  { operation: 'LogsMerged', query: { services: 'missing' }, status: 404 },
  { operation: 'ChangeWait', body: { TimeoutMs: 0 }, status: 200 },
  { operation: 'ChangeWait', body: { Revision: 'x' }, status: 400 },
  { operation: 'RuleUnconfirmedList', status: 200 },
  { operation: 'GossipMembers', status: 200 },
  { operation: 'GossipKeyInstall', body: { Key: 'x' }, status: 400 },
  { operation: 'GossipKeyInstall', body: { Key: GOSSIP_KEY }, status: 201 },
  { operation: 'GossipKeyList', query: { secret: '1' }, status: 200 },
  { operation: 'GossipKeyUse', status: 404 },
  { operation: 'GossipKeyRemove', status: 404 },
  { operation: 'GossipKeyRotate', status: 200 },
  { operation: 'SwarmLeave', status: 200 },
];

const document = await ApiDocument.load();

test('the OpenAPI document has unique operation IDs and declares all path parameters', (t) => {
  const ids = document.operations.map(({ id }) => id);
  t.equal(new Set(ids).size, ids.length, 'operation IDs are unique');
  t.ok(ids.length > 50, 'finds the operations');
  for (const { id, path, parameters } of document.operations) {
    const inPath = [...path.matchAll(/\{(\w+)\}/g)].map(([, name]) => name);
    const declared = parameters.filter((parameter) => parameter.in === 'path');
    t.same(
      declared.map(({ name }) => name),
      inPath,
      `${id} declares its path's parameters`,
    );
  }
  t.end();
});

test('every API route that is served appears in the OpenAPI document', async (t) => {
  const lab = await ApiLab.start(document);
  t.teardown(() => lab.stop());
  const documented = new Set(document.operations.map(({ method, path }) => `${method} ${path}`));
  const served = lab.routes.filter((route) => !documented.has(route));
  t.same(served, []);
  t.ok(lab.routes.length > 50, 'finds the routes');
});

for (const prefix of PREFIXES) {
  test(`every API operation responds as the OpenAPI document describes under ${prefix || 'no version'}`, async (t) => {
    const lab = await ApiLab.start(document);
    t.teardown(() => lab.stop());
    for (const step of STEPS) {
      const { operation, status } = step;
      const answer = await lab.call(operation, await resolve(lab, step), prefix);
      t.equal(answer.status, status, `${operation}: ${answer.text.slice(0, 200)}`);
      t.same(answer.problems, [], `${operation} ${status}`);
      await lab.settle();
    }
    const forgotten = document.operations.filter(({ id }) => !lab.asked.has(id));
    t.same(
      forgotten.map(({ id }) => id),
      [],
      'no operation is left out',
    );
  });
}

/** Completes a step with the object ID or version that the cluster currently has. */
async function resolve(lab: ApiLab, step: Step): Promise<ApiRequest> {
  const { current, first } = step;
  if (first !== undefined) return { ...step, id: (await lab.call(first)).body?.[0]?.ID };
  if (current === undefined) return step;
  const { body } = await lab.call(current, step.id === undefined ? {} : { id: step.id });
  return { ...step, query: { ...step.query, version: String(body?.Version?.Index) } };
}

for (const role of ['worker', 'outside'] as const) {
  test(`every API operation responds as the OpenAPI document describes on a host with the role ${role}`, async (t) => {
    const lab = await ApiLab.start(document, role);
    t.teardown(() => lab.stop());
    for (const { id } of document.operations) {
      const step = STEPS.find(({ operation }) => operation === id);
      const { status, problems, text } = await lab.call(id, step, '/v1.54');
      t.same(problems, [], `${id}: ${status} ${text.slice(0, 200)}`);
      t.not(status, 404, `${id} is known`);
    }
  });
}

test('every host refuses unsupported API versions for every operation', async (t) => {
  const refusals: readonly [string, string][] = [
    [
      '/v1.23',
      'client version 1.23 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version',
    ],
    [
      '/v1',
      'client version 1 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version',
    ],
    [
      '/v1.4',
      'client version 1.4 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version',
    ],
    ['/v1.99', 'client version 1.99 is too new. Maximum supported API version is 1.54'],
    ['/v1.54.1', 'client version 1.54.1 is too new. Maximum supported API version is 1.54'],
    ['/v2.0', 'client version 2.0 is too new. Maximum supported API version is 1.54'],
  ];
  for (const role of ['manager', 'worker', 'outside'] satisfies HostRole[]) {
    const lab = await ApiLab.start(document, role);
    t.teardown(() => lab.stop());
    const before = await lab.everything();
    for (const [prefix, message] of refusals) {
      for (const { id, method } of document.operations) {
        const { status, body, problems } = await lab.call(id, {}, prefix);
        t.equal(status, 400, `${role} ${prefix} ${id}`);
        if (method !== 'HEAD') t.equal(body?.message, message);
        t.same(problems, []);
      }
    }
    t.equal(await lab.everything(), before);
  }
});

test('responses have the version and server headers of the Docker API', async (t) => {
  const requests: readonly [string, ApiRequest][] = [
    ['SystemPing', {}],
    ['SystemPingHead', {}],
    ['NodeInspect', {}],
    ['SystemInfo', {}],
    ['OpenApi', {}],
  ];
  const swarm = { manager: 'active/manager', worker: 'active/worker', outside: 'inactive' };
  for (const role of ['manager', 'worker', 'outside'] satisfies HostRole[]) {
    const lab = await ApiLab.start(document, role);
    t.teardown(() => lab.stop());
    for (const [operation, request] of requests) {
      const { headers } = await lab.fetch(document.operation(operation), request);
      t.equal(headers.get('api-version'), '1.54', `${role} ${operation}`);
      t.equal(headers.get('docker-experimental'), 'false');
      t.equal(headers.get('ostype'), 'linux');
      t.equal(headers.get('server'), 'weft/0.1.0 (linux)');
      if (operation.startsWith('SystemPing')) t.equal(headers.get('swarm'), swarm[role]);
      else t.equal(headers.get('content-type'), 'application/json');
    }
  }
});
