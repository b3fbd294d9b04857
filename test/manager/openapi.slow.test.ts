import { test } from 'tap';
import { ApiLab, type ApiRequest, type HostRole } from '../support/api-lab.ts';
import { serviceSpec } from '../support/manager-lab.ts';
import { ApiDocument } from '../support/openapi.ts';

/** Paths without a version, the oldest one, those of Debian's and Docker's CLI, and the newest. */
const PREFIXES = ['', '/v1.40', '/v1.41', '/v1.47', '/v1.54'];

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
const SECRET = { Name: 'key', Labels: { team: 'blue' }, Data: btoa('top secret') };
const CONFIG = { Name: 'conf', Labels: { team: 'blue' }, Data: btoa('setting = 1') };
const FILTERS = { filters: '{"label":["team=blue"]}' };
const UNKNOWN_FILTER = { filters: '{"colour":["blue"]}' };
const LOGS = { stdout: '1', stderr: '1', tail: '10' };
const GOSSIP_KEY = btoa('0123456789abcdef');

/** A request, and the status of its answer. */
interface Step extends ApiRequest {
  readonly ask: string;
  readonly status: number;
  /** The operation that shows the object, to update it by the version that it has. */
  readonly current?: string;
  /** The operation that lists objects, of which this is about the first. */
  readonly first?: string;
}

/** Every operation on a manager, done and refused, in an order in which they make sense. */
const STEPS: readonly Step[] = [
  { ask: 'SystemPing', status: 200 },
  { ask: 'SystemPingHead', status: 200 },
  { ask: 'SystemVersion', status: 200 },
  { ask: 'SystemInfo', status: 200 },
  { ask: 'OpenApi', status: 200 },
  { ask: 'SwarmInspect', status: 200 },
  { ask: 'SwarmInit', body: { ListenAddr: '0.0.0.0:2377' }, status: 503 },
  {
    ask: 'SwarmJoin',
    body: {
      ListenAddr: '0.0.0.0:2377',
      RemoteAddrs: ['192.0.2.1:2377'],
      JoinToken: 'SWMTKN-1-a-b',
    },
    status: 503,
  },
  { ask: 'SwarmUpdate', current: 'SwarmInspect', body: { Name: 'default' }, status: 200 },
  { ask: 'SwarmUpdate', query: { version: '1' }, body: { Name: 'default' }, status: 409 },
  { ask: 'SwarmUpdate', query: { version: 'x' }, body: { Name: 'default' }, status: 400 },
  { ask: 'SwarmUnlockkey', status: 200 },
  { ask: 'SwarmUnlock', body: { UnlockKey: 'SWMKEY-1-x' }, status: 409 },

  { ask: 'NodeList', query: { filters: '{"role":["manager"]}' }, status: 200 },
  { ask: 'NodeList', query: UNKNOWN_FILTER, status: 400 },
  { ask: 'NodeInspect', id: 'alpha', status: 200 },
  { ask: 'NodeInspect', status: 404 },
  {
    ask: 'NodeUpdate',
    id: 'beta',
    current: 'NodeInspect',
    body: { Role: 'worker', Availability: 'active', Labels: { rack: '1' } },
    status: 200,
  },
  {
    ask: 'NodeUpdate',
    id: 'beta',
    query: { version: '1' },
    body: { Role: 'worker', Availability: 'active' },
    status: 409,
  },
  {
    ask: 'NodeUpdate',
    body: { Role: 'worker', Availability: 'active' },
    query: { version: '1' },
    status: 404,
  },
  { ask: 'NodeDelete', status: 404 },
  { ask: 'NodeDelete', id: 'beta', status: 400 },

  { ask: 'NetworkCreate', body: NETWORK, status: 201 },
  { ask: 'NetworkCreate', body: NETWORK, status: 409 },
  { ask: 'NetworkCreate', body: { ...NETWORK, Name: '' }, status: 400 },
  { ask: 'NetworkList', query: FILTERS, status: 200 },
  { ask: 'NetworkList', query: UNKNOWN_FILTER, status: 400 },
  { ask: 'NetworkInspect', id: 'app', status: 200 },
  { ask: 'NetworkInspect', status: 404 },
  { ask: 'NetworkDelete', id: 'ingress', status: 403 },
  { ask: 'NetworkDelete', status: 404 },
  { ask: 'NetworkPrune', query: { filters: '{"label":["team=red"]}' }, status: 200 },
  { ask: 'NetworkPrune', query: UNKNOWN_FILTER, status: 400 },

  { ask: 'SecretCreate', body: SECRET, status: 201 },
  { ask: 'SecretCreate', body: SECRET, status: 409 },
  { ask: 'SecretCreate', body: { ...SECRET, Data: '!' }, status: 400 },
  { ask: 'SecretList', query: FILTERS, status: 200 },
  { ask: 'SecretList', query: UNKNOWN_FILTER, status: 400 },
  { ask: 'SecretInspect', id: 'key', status: 200 },
  { ask: 'SecretInspect', status: 404 },
  {
    ask: 'SecretUpdate',
    id: 'key',
    current: 'SecretInspect',
    body: { Name: 'key', Labels: { team: 'red' } },
    status: 200,
  },
  { ask: 'SecretUpdate', id: 'key', query: { version: '1' }, body: { Name: 'key' }, status: 409 },
  { ask: 'SecretUpdate', query: { version: '1' }, body: { Name: 'key' }, status: 404 },

  { ask: 'ConfigCreate', body: CONFIG, status: 201 },
  { ask: 'ConfigCreate', body: CONFIG, status: 409 },
  { ask: 'ConfigCreate', body: { ...CONFIG, Data: '!' }, status: 400 },
  { ask: 'ConfigList', query: FILTERS, status: 200 },
  { ask: 'ConfigList', query: UNKNOWN_FILTER, status: 400 },
  { ask: 'ConfigInspect', id: 'conf', status: 200 },
  { ask: 'ConfigInspect', status: 404 },
  {
    ask: 'ConfigUpdate',
    id: 'conf',
    current: 'ConfigInspect',
    body: { Name: 'conf', Labels: { team: 'red' } },
    status: 200,
  },
  { ask: 'ConfigUpdate', id: 'conf', query: { version: '1' }, body: { Name: 'conf' }, status: 409 },
  { ask: 'ConfigUpdate', query: { version: '1' }, body: { Name: 'conf' }, status: 404 },

  { ask: 'ServiceCreate', body: SERVICE, status: 201 },
  { ask: 'ServiceCreate', body: SERVICE, status: 409 },
  { ask: 'ServiceCreate', body: { ...SERVICE, Name: '-' }, status: 400 },
  { ask: 'ServiceList', query: { filters: '{"name":["web"]}', status: '1' }, status: 200 },
  { ask: 'ServiceList', query: UNKNOWN_FILTER, status: 400 },
  { ask: 'ServiceInspect', id: 'web', query: { insertDefaults: '1' }, status: 200 },
  { ask: 'ServiceInspect', status: 404 },
  { ask: 'ServiceUpdate', id: 'web', current: 'ServiceInspect', body: SERVICE, status: 200 },
  { ask: 'ServiceUpdate', id: 'web', query: { version: '1' }, body: SERVICE, status: 409 },
  { ask: 'ServiceUpdate', query: { version: '1' }, body: SERVICE, status: 404 },
  { ask: 'ServiceLogs', id: 'web', query: LOGS, status: 200 },
  { ask: 'ServiceLogs', id: 'web', status: 400 },
  { ask: 'ServiceLogs', query: LOGS, status: 404 },

  { ask: 'TaskList', query: { filters: '{"service":["web"]}' }, status: 200 },
  { ask: 'TaskList', query: UNKNOWN_FILTER, status: 400 },
  { ask: 'TaskInspect', first: 'TaskList', status: 200 },
  { ask: 'TaskInspect', status: 404 },
  { ask: 'TaskLogs', first: 'TaskList', query: LOGS, status: 200 },
  { ask: 'TaskLogs', query: LOGS, status: 404 },

  { ask: 'NetworkInspect', id: 'app', query: { verbose: '1' }, status: 200 },
  { ask: 'NetworkDelete', id: 'app', status: 400 },
  { ask: 'SystemEvents', query: { since: '0', until: '1' }, status: 200 },
  { ask: 'SystemEvents', query: UNKNOWN_FILTER, status: 400 },

  { ask: 'ServiceDelete', id: 'web', status: 200 },
  { ask: 'ServiceDelete', id: 'web', status: 404 },
  { ask: 'NetworkDelete', id: 'app', status: 204 },
  { ask: 'SecretDelete', id: 'key', status: 204 },
  { ask: 'SecretDelete', id: 'key', status: 404 },
  { ask: 'ConfigDelete', id: 'conf', status: 204 },
  { ask: 'ConfigDelete', id: 'conf', status: 404 },
  { ask: 'NodeDelete', id: 'beta', query: { force: '1' }, status: 200 },

  { ask: 'WeftStatus', status: 200 },
  { ask: 'StoreInspect', status: 200 },
  { ask: 'StoreMigrate', body: { HighlyAvailable: true }, status: 204 },
  { ask: 'StoreMigrate', body: { Etcd: { Endpoints: [] } }, status: 400 },
  { ask: 'StoreBackup', body: { Path: '/var/backups/weft' }, status: 204 },
  { ask: 'StoreBackup', body: { Path: 'weft' }, status: 400 },
  { ask: 'Capture', query: { id: 'a', network: 'app' }, status: 200 },
  { ask: 'EndpointsConfirm', query: { service: 'web' }, status: 200 },
  { ask: 'EndpointsConfirm', query: { service: '' }, status: 400 },
  { ask: 'Capture', query: { id: 'a' }, status: 400 },
  { ask: 'CaptureEnd', id: 'runs', status: 204 },
  { ask: 'CaptureEnd', status: 404 },
  { ask: 'Flows', status: 200 },
  { ask: 'Flows', query: { limit: 'x' }, status: 400 },
  { ask: 'Endpoints', status: 200 },
  { ask: 'EndpointDigests', status: 200 },
  { ask: 'Names', status: 200 },
  { ask: 'NameLookup', query: { name: 'web' }, status: 200 },
  { ask: 'NameLookup', query: { name: 'web', type: 'any' }, status: 400 },
  { ask: 'GossipMembers', status: 200 },
  { ask: 'GossipKeyInstall', body: { Key: 'x' }, status: 400 },
  { ask: 'GossipKeyInstall', body: { Key: GOSSIP_KEY }, status: 201 },
  { ask: 'GossipKeyList', query: { secret: '1' }, status: 200 },
  { ask: 'GossipKeyUse', status: 404 },
  { ask: 'GossipKeyRemove', status: 404 },
  { ask: 'GossipKeyRotate', status: 200 },
  { ask: 'SwarmLeave', status: 200 },
];

const document = await ApiDocument.load();

test('the document is whole', (t) => {
  const ids = document.operations.map(({ id }) => id);
  t.equal(new Set(ids).size, ids.length, 'operations have ids of their own');
  t.ok(ids.length > 50, 'they were found');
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

test('every route that is served is documented', async (t) => {
  const lab = await ApiLab.start(document);
  t.teardown(() => lab.stop());
  const documented = new Set(document.operations.map(({ method, path }) => `${method} ${path}`));
  const served = lab.routes.filter((route) => !documented.has(route));
  t.same(served, []);
  t.ok(lab.routes.length > 50, 'they were found');
});

for (const prefix of PREFIXES) {
  test(`every operation is answered as documented under ${prefix || 'no version'}`, async (t) => {
    const lab = await ApiLab.start(document);
    t.teardown(() => lab.stop());
    for (const step of STEPS) {
      const { ask, status } = step;
      const answer = await lab.call(ask, await resolve(lab, step), prefix);
      t.equal(answer.status, status, `${ask}: ${answer.text.slice(0, 200)}`);
      t.same(answer.problems, [], `${ask} ${status}`);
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

/** Fills in what only the cluster knows. */
async function resolve(lab: ApiLab, step: Step): Promise<ApiRequest> {
  const { current, first } = step;
  if (first !== undefined) return { ...step, id: (await lab.call(first)).body?.[0]?.ID };
  if (current === undefined) return step;
  const { body } = await lab.call(current, step.id === undefined ? {} : { id: step.id });
  return { ...step, query: { ...step.query, version: String(body?.Version?.Index) } };
}

for (const role of ['worker', 'outside'] as const) {
  test(`every operation is answered as documented by a host that is ${role}`, async (t) => {
    const lab = await ApiLab.start(document, role);
    t.teardown(() => lab.stop());
    for (const { id } of document.operations) {
      const step = STEPS.find(({ ask }) => ask === id);
      const { status, problems, text } = await lab.call(id, step, '/v1.54');
      t.same(problems, [], `${id}: ${status} ${text.slice(0, 200)}`);
      t.not(status, 404, `${id} is known`);
    }
  });
}

test('versions that are not served are refused, on every host and for every operation', async (t) => {
  const refusals: readonly [string, string][] = [
    [
      '/v1.39',
      'client version 1.39 is too old. Minimum supported API version is 1.40, please upgrade your client to a newer version',
    ],
    [
      '/v1',
      'client version 1 is too old. Minimum supported API version is 1.40, please upgrade your client to a newer version',
    ],
    [
      '/v1.4',
      'client version 1.4 is too old. Minimum supported API version is 1.40, please upgrade your client to a newer version',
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

test('every answer says what answers', async (t) => {
  const asks: readonly [string, ApiRequest][] = [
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
    for (const [ask, request] of asks) {
      const { headers } = await lab.fetch(document.operation(ask), request);
      t.equal(headers.get('api-version'), '1.54', `${role} ${ask}`);
      t.equal(headers.get('docker-experimental'), 'false');
      t.equal(headers.get('ostype'), 'linux');
      t.equal(headers.get('server'), 'weft/0.1.0 (linux)');
      if (ask.startsWith('SystemPing')) t.equal(headers.get('swarm'), swarm[role]);
      else t.equal(headers.get('content-type'), 'application/json');
    }
  }
});
