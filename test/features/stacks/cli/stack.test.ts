// biome-ignore-all lint/suspicious/noTemplateCurlyInString: the texts are those of Compose files
import { test } from 'tap';
import { isSameSpec } from '../../../../src/cli/common/same-spec.ts';
import {
  type FakeAgent,
  lines,
  Refusal,
  type Routes,
  secondsAgo,
  startFakeAgent,
  weft,
} from '../../../cli/fake-agent.ts';

const LABELS = { 'com.docker.stack.namespace': 'st' };
const STACK = `services:
  web:
    image: nginx
    ports: ["8080:80"]
    secrets: [pw]
    build: .
networks:
  default: {attachable: true}
secrets: {pw: {file: pw.txt}}
configs: {conf: {content: hello}}
`;
const FILES = { '/home/user/stack.yml': STACK, '/home/user/pw.txt': 'secret' };
const ACCEPTING: Routes = { 'GET /swarm': {}, 'POST /weft/dry-run': { Refusals: [] } };
const EMPTY: Routes = {
  ...ACCEPTING,
  'GET /networks': [],
  'GET /services': [],
  'GET /secrets': [],
  'GET /configs': [],
};
const CREATES: Routes = {
  'POST /networks/create': { Id: 'net1' },
  'POST /secrets/create': { ID: 'sec1' },
  'POST /configs/create': { ID: 'con1' },
  'POST /services/create': { ID: 'svc1' },
};
const DEPLOY = ['stack', 'deploy', '-d', '-c', 'stack.yml', 'st'];

function written(agent: FakeAgent) {
  return agent.requests.filter(({ request }) => !/^GET|dry-run$|wait$/.test(request));
}

/** Deploys the stack to a fake agent and returns routes that describe the resulting cluster. */
async function deployedRoutes(): Promise<Routes> {
  const undo: (() => void | Promise<void>)[] = [];
  const owner = {
    teardown: (action: () => void | Promise<void>) => {
      undo.push(action);
    },
  };
  const agent = await startFakeAgent(owner, { ...EMPTY, ...CREATES });
  await weft(agent, DEPLOY, { files: FILES });
  const recorded = [...agent.requests];
  for (const action of undo) await action();
  const body = (request: string) =>
    recorded.find((one) => one.request === request)?.body as Record<string, unknown>;
  const { Data: _, ...secret } = body('POST /secrets/create');
  return {
    ...ACCEPTING,
    'GET /networks': [{ Id: 'net1', Scope: 'swarm', ...body('POST /networks/create') }],
    'GET /secrets': [{ ID: 'sec1', Version: { Index: 3 }, Spec: secret }],
    'GET /configs': [{ ID: 'con1', Version: { Index: 4 }, Spec: body('POST /configs/create') }],
    'GET /services': [
      {
        ID: 'svc1',
        Version: { Index: 5 },
        Spec: body('POST /services/create'),
        Endpoint: { Ports: [{ PublishedPort: 8080, Protocol: 'tcp', PublishMode: 'ingress' }] },
      },
    ],
    'POST /secrets/sec1/update': undefined,
  };
}

test('`stack deploy` creates networks, secrets, configs and services, in this order', async (t) => {
  const agent = await startFakeAgent(t, { ...EMPTY, ...CREATES });
  const result = await weft(agent, DEPLOY, { files: FILES });
  t.same(result, {
    code: 0,
    stdout: lines(
      'Creating network st_default',
      'Creating secret st_pw',
      'Creating config st_conf',
      'Creating service st_web',
    ),
    stderr: lines(
      'Warning: stack.yml:6: services.web.build is not honoured: ' +
        'images are not built here, expected one that exists',
    ),
    sleeps: 0,
  });
  t.same(written(agent), [
    {
      request: 'POST /networks/create',
      body: {
        Name: 'st_default',
        Driver: 'overlay',
        EnableIPv6: false,
        Internal: false,
        Attachable: true,
        Ingress: false,
        IPAM: { Driver: 'default', Config: [] },
        Options: {},
        Labels: LABELS,
      },
    },
    {
      request: 'POST /secrets/create',
      body: { Name: 'st_pw', Labels: LABELS, Data: 'c2VjcmV0' },
    },
    {
      request: 'POST /configs/create',
      body: { Name: 'st_conf', Labels: LABELS, Data: 'aGVsbG8=' },
    },
    {
      request: 'POST /services/create',
      body: {
        Name: 'st_web',
        Labels: { ...LABELS, 'com.docker.stack.image': 'nginx' },
        TaskTemplate: {
          ContainerSpec: {
            Image: 'nginx:latest',
            Labels: LABELS,
            Secrets: [
              {
                SecretID: 'sec1',
                SecretName: 'st_pw',
                File: { Name: 'pw', UID: '0', GID: '0', Mode: 0o444 },
              },
            ],
          },
          Networks: [{ Target: 'net1', Aliases: ['web'] }],
        },
        Mode: { Replicated: { Replicas: 1 } },
        EndpointSpec: {
          Mode: 'vip',
          Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' }],
        },
      },
    },
  ]);
});

test('a repeated `stack deploy` updates only what has changed', async (t) => {
  const routes = await deployedRoutes();
  const agent = await startFakeAgent(t, { ...routes, 'POST /services/svc1/update': {} });
  const again = await weft(agent, DEPLOY, { files: FILES });
  t.equal(again.stdout, lines('Service st_web is up to date (id: svc1)'));
  t.same(written(agent), [], 'a dry run has compared the secret');
  const changed = { ...FILES, '/home/user/stack.yml': STACK.replace('8080:80', '8081:80') };
  const result = await weft(agent, DEPLOY, { files: changed });
  t.equal(result.stdout, lines('Updating service st_web (id: svc1)'));
  t.match(written(agent).at(-1), {
    request: 'POST /services/svc1/update',
    query: { version: '5' },
    body: { EndpointSpec: { Ports: [{ PublishedPort: 8081 }] }, TaskTemplate: { ForceUpdate: 0 } },
  });
});

test('`stack deploy` preserves ForceUpdate, the image digest and existing networks', async (t) => {
  const routes = await deployedRoutes();
  const [service] = routes['GET /services'] as [
    { Spec: { TaskTemplate: { ContainerSpec: object } } },
  ];
  const template = service.Spec.TaskTemplate;
  const forced = {
    ...service,
    Spec: {
      ...service.Spec,
      TaskTemplate: {
        ...template,
        ForceUpdate: 7,
        ContainerSpec: { ...template.ContainerSpec, Image: 'nginx:latest@sha256:1' },
      },
    },
  };
  const agent = await startFakeAgent(t, {
    ...routes,
    'GET /services': [forced],
    'POST /services/svc1/update': { Warnings: ['odd'] },
  });
  const same = await weft(agent, DEPLOY, { files: FILES });
  t.equal(same.stdout, lines('Service st_web is up to date (id: svc1)'));
  const text = STACK.replace('image: nginx', 'image: httpd\n    hostname: h').replace(
    'attachable: true',
    'internal: true, driver_opts: {encrypted: ""}, ipam: {config: [{subnet: 10.5.0.0/24}]}',
  );
  const result = await weft(agent, DEPLOY, {
    files: { ...FILES, '/home/user/stack.yml': text },
  });
  t.match(written(agent).at(-1)?.body, {
    TaskTemplate: { ForceUpdate: 7, ContainerSpec: { Image: 'httpd', Hostname: 'h' } },
  });
  t.match(
    result.stderr,
    'network st_default already exists and was not updated: a network cannot change its ' +
      'internal, attachable, subnets, driver options',
  );
  t.match(result.stderr, 'Warning: odd\n');
});

test('`stack deploy` creates nothing if the stack file is invalid or conflicts with the cluster', async (t) => {
  const deploy = async (text: string, changes: Routes = {}, files = {}) => {
    const agent = await startFakeAgent(t, { ...EMPTY, ...CREATES, ...changes });
    const result = await weft(agent, DEPLOY, {
      files: { ...FILES, '/home/user/stack.yml': text, ...files },
    });
    t.equal(result.code, 1);
    t.same(written(agent), [], text);
    return result.stderr;
  };
  t.equal(
    await deploy('services:\n  web: {imag: a}\n  db: {image: 5}\n'),
    lines(
      'weft: stack.yml:2: services.web.imag is not a key of services.web: did you mean image?',
      'weft: stack.yml:3: services.db.image: expected a string, not 5',
    ),
  );
  t.equal(
    await deploy(
      'services:\n  web: {image: a, networks: [n], secrets: [s], configs: [c]}\n' +
        'networks:\n  n: {external: true}\nsecrets:\n  s: {external: true, name: own}\n' +
        'configs:\n  c: {external: true}\n',
    ),
    lines(
      'weft: stack.yml:4: networks.n is external, and there is no network n: create it first',
      'weft: stack.yml:6: secrets.s is external, and there is no secret own: create it first',
      'weft: stack.yml:8: configs.c is external, and there is no config c: create it first',
    ),
  );
  t.match(
    await deploy(STACK, { 'GET /services': [{ ID: 'x', Spec: { Name: 'st_web' } }] }),
    'stack.yml:2: services.web: service st_web does not belong to this stack',
  );
  t.match(
    await deploy(STACK, { 'GET /networks': [{ Id: 'x', Name: 'st_default' }] }),
    'stack.yml:8: networks.default: network st_default does not belong to this stack',
  );
  t.match(await deploy('services: {web: {image: a, env_file: gone}}'), 'there is no file gone');
  t.match(await deploy(STACK, {}, { '/home/user/pw.txt': '' }), 'the secret has 0 bytes');
});

test('`stack deploy` removes a new stack if the manager refuses one of its objects', async (t) => {
  const later = (objects: readonly object[]) => (times: number) => (times === 1 ? [] : objects);
  const agent = await startFakeAgent(t, {
    ...ACCEPTING,
    ...CREATES,
    'GET /services': [],
    'GET /tasks': [],
    'GET /networks': later([{ Id: 'net1', Name: 'st_default', Labels: LABELS }]),
    'GET /secrets': later([{ ID: 'sec1', Spec: { Name: 'st_pw', Labels: LABELS } }]),
    'GET /configs': later([{ ID: 'con1', Spec: { Name: 'st_conf', Labels: LABELS } }]),
    'POST /services/create': new Refusal(400, 'alias must be valid as a DNS name'),
    'DELETE /networks/net1': undefined,
    'DELETE /secrets/sec1': undefined,
    'DELETE /configs/con1': undefined,
  });
  const result = await weft(agent, DEPLOY, { files: FILES });
  t.equal(result.code, 1);
  t.match(result.stderr, 'weft: alias must be valid as a DNS name\n');
  t.same(
    written(agent)
      .map(({ request }) => request)
      .filter((request) => request.startsWith('DELETE')),
    ['DELETE /configs/con1', 'DELETE /secrets/sec1', 'DELETE /networks/net1'],
  );
});

test('`stack deploy` warns and deploys if the leader is too old for a dry run', async (t) => {
  const old = { 'POST /weft/dry-run': new Refusal(404, 'page not found') };
  const agent = await startFakeAgent(t, { ...EMPTY, ...CREATES, ...old });
  const result = await weft(agent, DEPLOY, { files: FILES });
  t.equal(result.code, 0);
  t.match(result.stderr, 'Cannot check the stack in advance: the leader runs an older version');
  t.equal(written(agent).length, 4);
});

test("`stack deploy` ignores the engine's side of a network, which an older agent lists", async (t) => {
  const routes = await deployedRoutes();
  const [network] = routes['GET /networks'] as readonly { readonly Name: string }[];
  const local = { Id: 'engine1', Name: network?.Name, Scope: 'local', Labels: {} };
  const agent = await startFakeAgent(t, { ...routes, 'GET /networks': [network, local] });
  const result = await weft(agent, DEPLOY, { files: FILES });
  t.equal(result.code, 0);
  t.match(result.stdout, 'Service st_web is up to date');
});

test('`stack deploy --prune` removes services that the Compose files no longer define', async (t) => {
  const routes = await deployedRoutes();
  const agent = await startFakeAgent(t, {
    ...routes,
    ...CREATES,
    'DELETE /services/svc1': undefined,
  });
  const files = { ...FILES, '/home/user/stack.yml': STACK.replace('web:', 'other:') };
  const result = await weft(agent, ['stack', 'deploy', '--prune', ...DEPLOY.slice(2)], { files });
  t.equal(result.stdout, lines('Removing service st_web', 'Creating service st_other'));
});

test('`stack deploy` also waits for a service whose creation returned a warning', async (t) => {
  const service = {
    ID: 'svc1',
    Spec: { Name: 'st_a', Mode: { Replicated: { Replicas: 1 } } },
  };
  const agent = await startFakeAgent(t, {
    ...EMPTY,
    'POST /networks/create': { Id: 'net1' },
    'POST /services/create': (times: number) =>
      times === 1 ? { ID: 'svc1' } : { ID: 'svc2', Warnings: ['no node has it'] },
    'GET /services/svc1': service,
    'GET /services/svc2': service,
    'GET /tasks': [
      { ServiceID: 'svc1', Slot: 1, DesiredState: 'running', Status: { State: 'running' } },
    ],
  });
  const files = {
    '/home/user/compose.yaml':
      'x-weft-runtime: process\nservices: {a: {command: x}, b: {command: y}}',
    '/home/user/compose.override.yaml': 'services: {b: {hostname: h}}',
  };
  const result = await weft(agent, ['stack', 'deploy', 'st'], { files });
  t.equal(
    result.stdout,
    lines(
      'Creating network st_default',
      'Creating service st_a',
      'Creating service st_b',
      'st_a: 1 out of 1 tasks',
      'st_a: verify: Waiting to verify that tasks are stable...',
      'st_b: 1 out of 1 tasks',
      'st_b: verify: Waiting to verify that tasks are stable...',
      ...['st_a:', 'overall progress: 1 out of 1 tasks', 'verify: Service converged'],
      ...['st_b:', 'overall progress: 1 out of 1 tasks', 'verify: Service converged'],
      'verify: Service st_a converged',
      'verify: Service st_b converged',
    ),
  );
  t.equal(result.stderr, 'Warning: no node has it\n');
  t.match(written(agent).at(-1)?.body, { TaskTemplate: { ContainerSpec: { Hostname: 'h' } } });
});

test('`stack config` prints the merged Compose files', async (t) => {
  const result = await weft(undefined, ['stack', 'config', '-c', '-', '-c', 'b.yml'], {
    files: {
      '-': 'services: {web: {image: "nginx:${TAG}", ports: ["80:80"]}}',
      '/home/user/b.yml': 'services: {web: {environment: [A]}}',
      '/home/user/.env': 'TAG=2',
    },
    env: { A: 'from $here' },
  });
  t.same(result, {
    code: 0,
    stdout: `services:
  web:
    environment:
      A: from $$here
    image: nginx:2
    ports:
      - mode: ingress
        protocol: tcp
        published: "80"
        target: 80
`,
    stderr: '',
    sleeps: 0,
  });
  for (const [argv, files, message] of [
    [
      [],
      {},
      'Cannot find a Compose file in /home/user: expected --compose-file, or one of compose.yaml',
    ],
    [['-c', 'gone.yml'], {}, 'weft: there is no file gone.yml\n'],
    [['-c', '-', '-c', '-'], {}, 'expected standard input once'],
    [['-c', '-'], { '-': 'a: [' }, /^weft: -:1: /],
    [['--env-file', 'x'], { '/home/user/compose.yml': 'services: {}' }, 'there is no file x'],
  ] as const) {
    const wrong = await weft(undefined, ['stack', 'config', ...argv], { files });
    t.equal(wrong.code, 1);
    t.match(wrong.stderr, message);
  }
  const unreadable = await weft(undefined, ['stack', 'config'], {
    files: {
      get '/home/user/compose.yaml'(): string {
        throw new Error('Cannot read compose.yaml: it is a directory');
      },
    },
  });
  t.match(unreadable, { code: 1, stderr: 'weft: Cannot read compose.yaml: it is a directory\n' });
  const bad = await weft(undefined, ['stack', 'deploy', 'a b']);
  t.match(bad.stderr, 'expected a name of letters, digits, "-" and "_"');
});

test('`stack ls`, `stack services` and `stack ps` list stacks, services and tasks', async (t) => {
  const service = (id: string, stack: string) => ({
    ID: id,
    Spec: {
      Name: `${stack}_${id}`,
      Labels: { 'com.docker.stack.namespace': stack },
      TaskTemplate: { ContainerSpec: { Image: 'nginx' } },
      Mode: { Replicated: { Replicas: 2 } },
    },
    ServiceStatus: { RunningTasks: 1, DesiredTasks: 2 },
  });
  const agent = await startFakeAgent(t, {
    'GET /services': [service('b', 'st10'), service('a', 'st2'), service('c', 'st2')],
    'GET /nodes': [],
    'GET /tasks': [
      {
        ID: 'task1',
        ServiceID: 'a',
        Slot: 1,
        DesiredState: 'running',
        Spec: { ContainerSpec: { Image: 'nginx' } },
        Status: { State: 'running', Timestamp: secondsAgo(5) },
      },
    ],
  });
  const out = async (...argv: string[]) => (await weft(agent, ['stack', ...argv])).stdout;
  t.equal(await out('ls'), lines('NAME      SERVICES', 'st2       2', 'st10      1'));
  t.same(agent.requests.at(-1)?.query, {
    status: '1',
    filters: '{"label":["com.docker.stack.namespace"]}',
  });
  t.equal(
    await out('ls', '--format', 'json'),
    lines('{"Name":"st2","Services":"2"}', '{"Name":"st10","Services":"1"}'),
  );
  t.match(
    await out('services', 'st2'),
    /ID +NAME +MODE +REPLICAS +IMAGE +PORTS\na +st2_a +replicated +1\/2 +nginx\n/,
  );
  t.same(agent.requests.at(-1)?.query?.filters, '{"label":["com.docker.stack.namespace=st2"]}');
  t.match(await out('ps', 'st2'), /task1 +st2_a\.1 +nginx +Running +Running 5 seconds ago\n/);
  t.equal(await out('ps', '-q', 'st2', '--filter', 'name=x'), 'task1\n');
  t.ok(
    agent.requests.some(
      ({ query }) => query?.filters === '{"label":["com.docker.stack.namespace=st2"],"name":["x"]}',
    ),
  );
  const none = await startFakeAgent(t, { 'GET /services': [], 'GET /tasks': [] });
  t.match(await weft(none, ['stack', 'services', 'x']), {
    code: 0,
    stderr: 'Nothing found in stack: x\n',
  });
  t.match(await weft(none, ['stack', 'ps', 'x']), { code: 1, stderr: /nothing found in stack: x/ });
});

test('`stack rm` removes all objects of a stack, and its networks after the tasks exit', async (t) => {
  const routes = await deployedRoutes();
  const agent = await startFakeAgent(t, {
    ...routes,
    'DELETE /services/svc1': undefined,
    'DELETE /secrets/sec1': undefined,
    'DELETE /configs/con1': undefined,
    'DELETE /networks/net1': undefined,
    'GET /tasks': (times: number) => (times < 3 ? [{ ID: 'x' }] : []),
  });
  const result = await weft(agent, ['stack', 'rm', 'st']);
  t.same(result, {
    code: 0,
    stdout: lines(
      'Removing service st_web',
      'Removing config st_conf',
      'Removing secret st_pw',
      'Removing network st_default',
    ),
    stderr: '',
    sleeps: 2,
  });
  const stuck = await startFakeAgent(t, {
    ...routes,
    'DELETE /services/svc1': undefined,
    'DELETE /secrets/sec1': new Refusal(400, 'in use'),
    'DELETE /configs/con1': undefined,
    'GET /tasks': [{ ID: 'x' }],
  });
  t.match(await weft(stuck, ['stack', 'rm', 'st']), { code: 1, stderr: /weft: in use\n/ });
  const waiting = await startFakeAgent(t, {
    ...EMPTY,
    ...routes,
    'GET /services': [],
    'GET /secrets': [],
    'GET /configs': [],
    'GET /tasks': [{ ID: 'x' }],
  });
  t.match(await weft(waiting, ['stack', 'rm', 'st'], { interruptAt: 1 }), {
    code: 1,
    stderr: /Tasks of stack st have not exited yet, so its networks were not removed/,
  });
  const none = await startFakeAgent(t, EMPTY);
  t.match(await weft(none, ['stack', 'rm', 'x']), {
    code: 0,
    stderr: 'Nothing found in stack: x\n',
  });
});

test('the CLI creates, lists, inspects and removes secrets and configs', async (t) => {
  for (const kind of ['secret', 'config']) {
    const object = {
      ID: 'id1',
      CreatedAt: secondsAgo(7_200),
      UpdatedAt: secondsAgo(60),
      Spec: { Name: 'pw', Labels: { b: '2', a: '1' } },
    };
    const agent = await startFakeAgent(t, {
      [`POST /${kind}s/create`]: { ID: 'id1' },
      [`GET /${kind}s`]: [object],
      [`GET /${kind}s/pw`]: object,
      [`DELETE /${kind}s/pw`]: undefined,
    });
    const run = (argv: string[], files = {}) => weft(agent, [kind, ...argv], { files });
    t.match(
      await run(['create', '-l', 'a=1', 'pw', 'f'], { '/home/user/f': new Uint8Array([0, 255]) }),
      {
        code: 0,
        stdout: 'id1\n',
      },
    );
    t.same(agent.requests.at(-1)?.body, { Name: 'pw', Labels: { a: '1' }, Data: 'AP8=' });
    t.match(await run(['create', 'pw', '-'], { '-': 'x' }), { code: 0 });
    t.same(agent.requests.at(-1)?.body, { Name: 'pw', Labels: {}, Data: 'eA==' });
    t.match(
      (await run(['create', 'pw', 'gone'])).stderr,
      'Cannot read gone: there is no such file',
    );
    t.match((await run(['create', 'pw', '-'], { '-': '' })).stderr, 'standard input: it is empty');
    t.equal(
      (await run(['ls'])).stdout,
      kind === 'secret'
        ? lines(
            'ID        NAME      DRIVER    CREATED       UPDATED',
            'id1       pw                  2 hours ago   About a minute ago',
          ).replaceAll('CREATED       UPDATED', 'CREATED       UPDATED')
        : lines(
            'ID        NAME      CREATED       UPDATED',
            'id1       pw        2 hours ago   About a minute ago',
          ),
    );
    t.equal((await run(['ls', '-q'])).stdout, 'id1\n');
    t.match(JSON.parse((await run(['ls', '--format', 'json'])).stdout), {
      ID: 'id1',
      Name: 'pw',
      Labels: 'a=1,b=2',
    });
    t.same(JSON.parse((await run(['inspect', 'pw'])).stdout), [object]);
    t.equal((await run(['rm', 'pw'])).stdout, 'pw\n');
    t.match(await run(['rm', 'gone']), { code: 1 });
  }
});

test('comparing specs treats an empty field as absent, except for values such as `Replicas: 0` and `Global: {}`', (t) => {
  t.ok(isSameSpec({ a: 0, b: '', c: [], d: {}, e: { f: null } }, {}));
  t.ok(isSameSpec({ a: [{ b: 1, c: false }] }, { a: [{ b: 1 }] }));
  t.notOk(isSameSpec({ a: [{}, { b: 1 }] }, { a: [{ b: 1 }] }));
  t.notOk(isSameSpec({ Replicated: { Replicas: 0 } }, { Replicated: {} }));
  t.notOk(isSameSpec({ Mode: { Global: {} } }, { Mode: { GlobalJob: {} } }));
  t.notOk(isSameSpec({ a: 1 }, { a: '1' }));
  t.end();
});
