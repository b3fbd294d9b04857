import { type Test, test } from 'tap';
import { normalizeImage } from '../../../src/cli/common/image-reference.ts';
import { Refusal, startFakeAgent, weft } from '../fake-agent.ts';

const [OLD, NEW] = ['a', 'b'].map((digit) => `sha256:${digit.repeat(64)}`);
const AMD64 = [{ Architecture: 'amd64', OS: 'linux' }];
const FOUND = { Descriptor: { digest: NEW }, Platforms: [{ architecture: 'arm64', os: 'linux' }] };
const ARM64 = [{ Architecture: 'arm64', OS: 'linux' }];
const OFFLINE = new Refusal(500, 'network is unreachable');

/** Runs `service ARGS` against a service `web` with the image `stored`, and reports what it sent. */
async function send(t: Test, args: string, registry: unknown, stored = '') {
  const Placement = stored.includes('@') ? { Platforms: AMD64 } : {};
  const TaskTemplate = { ContainerSpec: { Image: stored }, Placement };
  const agent = await startFakeAgent(t, {
    'GET /distribution/app%3A1/json': registry,
    [`GET /distribution/app%3A1%40${encodeURIComponent(OLD ?? '')}/json`]: registry,
    'GET /services/web': { ID: 'web', Spec: { Name: 'web', TaskTemplate } },
    'POST /services/web/update': {},
    'POST /services/create': { ID: 'web' },
  });
  const [command = '', ...rest] = args.split(' ');
  const { code, stderr } = await weft(agent, ['service', command, '-d', ...rest]);
  t.equal(code, 0, args);
  const sent = JSON.parse(JSON.stringify(agent.requests.at(-1)?.body)).TaskTemplate;
  const lookups = agent.requests.filter(({ request }) => request.includes('/distribution/')).length;
  return [sent.ContainerSpec.Image, sent.Placement?.Platforms, lookups, stderr];
}

function warning(reason: string): string {
  return `Warning: image app:1 could not be accessed on a registry to record its digest: ${reason}\n`;
}

test('`service create` pins the digest and the platforms of its image', async (t) => {
  t.same(await send(t, 'create app:1', FOUND), [`app:1@${NEW}`, ARM64, 1, '']);
  t.same(await send(t, `create app:1@${OLD}`, FOUND), [`app:1@${OLD}`, ARM64, 1, '']);
  t.same(await send(t, 'create --no-resolve-image app:1', FOUND), ['app:1', undefined, 0, '']);
  t.same(await send(t, 'create --runtime process app:1', FOUND), [undefined, undefined, 0, '']);
});

test('the platforms omit attestations, duplicates and the architecture of 32-bit ARM', async (t) => {
  const Platforms = ['amd64', 'arm', 'arm', 'unknown'].map((architecture) => ({
    architecture,
    os: 'linux',
  }));
  const [, sent] = await send(t, 'create app:1', { ...FOUND, Platforms });
  t.same(sent, [...AMD64, { OS: 'linux' }]);
});

test('a failed lookup gives a warning, and a host without an engine gives none', async (t) => {
  for (const [registry, stderr] of [
    [OFFLINE, warning('network is unreachable')],
    [new Refusal(404, 'manifest unknown'), warning('manifest unknown')],
    [{}, warning('the response has no digest')],
    [new Refusal(501, 'this host has no engine'), ''],
  ]) {
    t.same(await send(t, 'create app:1', registry), ['app:1', undefined, 1, stderr]);
  }
});

test('`service update` changes the image only if the user or the registry has changed it', async (t) => {
  const pinned = `app:1@${OLD}`;
  const offline = warning('network is unreachable');
  const keeps = 'Warning: service web keeps its image app:1\n';
  for (const [flags, registry, stored, expected] of [
    ['--replicas 2', FOUND, pinned, [pinned, AMD64, 0, '']],
    ['--image app:1', FOUND, pinned, [`app:1@${NEW}`, ARM64, 1, '']],
    ['--image app:1', FOUND, 'app:0', [`app:1@${NEW}`, ARM64, 1, '']],
    [`--image ${pinned}`, FOUND, pinned, [pinned, ARM64, 1, '']],
    ['--image app:1 --force', OFFLINE, pinned, ['app:1', AMD64, 1, offline]],
    ['--image app:1', FOUND, 'app:1', [`app:1@${NEW}`, ARM64, 1, '']],
    ['--image app:1', OFFLINE, 'app:1', ['app:1', undefined, 1, offline + keeps]],
    ['--image app:1 --force', FOUND, 'app:1', [`app:1@${NEW}`, ARM64, 1, '']],
    ['--image app:1 --no-resolve-image', FOUND, pinned, ['app:1', AMD64, 0, '']],
  ] as const) {
    t.same(await send(t, `update ${flags} web`, registry, stored), expected, `${stored}: ${flags}`);
  }
});

const LOGIN = JSON.stringify({ auths: { 'index.docker.io': { auth: btoa('ann:secret') } } });
const DENIED = new Refusal(500, 'no basic auth credentials');

/** Runs a command against the service `st_a`. The registry gives the answers in turn. */
async function deploy(
  t: Test,
  line: string,
  answers: unknown[],
  { stored = `app:1@${OLD}`, env = {} } = {},
) {
  const Labels = { 'com.docker.stack.namespace': 'st' };
  const Spec = { Name: 'st_a', Labels, TaskTemplate: { ContainerSpec: { Image: stored } } };
  const logins: string[] = [];
  const routes = {
    ...Object.fromEntries(['networks', 'secrets', 'configs'].map((kind) => [`GET /${kind}`, []])),
    'GET /distribution/app%3A1/json': () => answers.shift(),
    'GET /swarm': {},
    'GET /services': [{ ID: 'st_a', Spec }],
    'GET /services/st_a': { ID: 'st_a', Spec },
    'POST /weft/dry-run': {},
    'POST /networks/create': {},
    'POST /services/st_a/update': {},
  };
  const agent = await startFakeAgent(t, routes, ({ url = '', headers }) => {
    if (headers['x-registry-auth']) logins.push(/distribution/.test(url) ? 'lookup' : url);
  });
  const files = { '/home/user/s.yml': 'services: {a: {image: "app:1"}}', '/d/config.json': LOGIN };
  const options = { files, env: { DOCKER_CONFIG: '/d', ...env } };
  const { code, stderr } = await weft(agent, line.split(' '), options);
  const update = agent.requests.find(({ request }) => request.endsWith('/update'));
  const image = Object(update?.body).TaskTemplate?.ContainerSpec.Image;
  return { code, image, logins, stderr };
}

const UPDATE = 'service update -d --image app:1 st_a';
const STACK = 'stack deploy -d -c s.yml st';

test("a moved private tag is found with the client's login, which the nodes do not get", async (t) => {
  for (const line of [UPDATE, STACK]) {
    for (const denial of [DENIED, new Refusal(401, 'no'), new Refusal(403, 'no')]) {
      t.same(await deploy(t, line, [denial, FOUND]), {
        code: 0,
        image: `app:1@${NEW}`,
        logins: ['lookup'],
        stderr: '',
      });
    }
    t.same((await deploy(t, line, [FOUND])).logins, [], 'a public image needs none');
    const after = async (stored: string) =>
      (await deploy(t, line, [DENIED, FOUND], { stored })).image;
    t.equal(await after(`app:0@${OLD}`), `app:1@${NEW}`, 'the next tag is pinned too');
    t.equal(await after(`example.test/app:0@${OLD}`), 'app:1', 'another registry gets no login');
  }
});

test('a command that cannot tell whether a tag has moved fails, and changes nothing', async (t) => {
  for (const [line, answers, advice] of [
    [
      UPDATE,
      [DENIED, DENIED],
      '(no basic auth credentials): use "docker login docker.io", or --no-resolve-image',
    ],
    [UPDATE, [OFFLINE], '(network is unreachable): use --no-resolve-image'],
    [UPDATE, [new Refusal(501, 'no engine')], '(no engine): use --no-resolve-image'],
    [
      STACK,
      [DENIED, DENIED],
      '(no basic auth credentials): use "docker login docker.io", or --resolve-image changed',
    ],
    [
      `${STACK} --resolve-image always`,
      [OFFLINE],
      '(network is unreachable): use --resolve-image changed',
    ],
  ] as const) {
    const { code, image, stderr } = await deploy(t, line, [...answers]);
    t.same([code, image], [1, undefined], line);
    t.match(stderr, `Cannot tell whether the tag app:1 of service st_a has moved ${advice}`);
  }
});

test("a stack during an outage, and an earlier release's script, keep their images", async (t) => {
  const env = { WEFT_COMPAT: '0.2.0' };
  const kept = { code: 0, image: `app:1@${OLD}`, stderr: `st_a keeps its image app:1@${OLD}` };
  t.match(await deploy(t, STACK, [OFFLINE]), kept);
  t.match(await deploy(t, UPDATE, [DENIED, DENIED], { env }), kept);
  t.equal((await deploy(t, STACK, [FOUND], { stored: 'app:1' })).image, 'app:1');
  t.equal((await deploy(t, UPDATE, [FOUND], { stored: 'app:1', env })).image, 'app:1');
});

test('an image without a tag or a digest gets the tag `latest`', async (t) => {
  for (const [given, expected] of [
    ['app', 'app:latest'],
    ['library/app:1', 'app:1'],
    ['library/team/app', 'library/team/app:latest'],
    ['localhost:5000/library/app', 'localhost:5000/library/app:latest'],
    [`app@${OLD}`, `app@${OLD}`],
    [`${OLD}`, OLD],
  ] as const) {
    t.equal(normalizeImage(given), expected);
  }
});
