import { test } from 'tap';
import { startFakeAgent, weft } from './fake-agent.ts';

const CONFIG = JSON.stringify({
  auths: {
    'https://index.docker.io/v1/': { auth: btoa('hub:a:b') },
    'registry.example.com:5000': { auth: btoa('ann:secret'), identitytoken: 'token' },
    'kept.example.com': {},
  },
  credHelpers: { 'kept.example.com': 'pass' },
});

test('--with-registry-auth sends the credentials that `docker login` saved', async (t) => {
  const headers: unknown[] = [];
  const agent = await startFakeAgent(t, { 'POST /services/create': { ID: 'id' } }, (request) => {
    const header = request.headers['x-registry-auth'];
    headers.push(header === undefined ? undefined : JSON.parse(atob(String(header))));
  });
  const create = async (image: string, files: Readonly<Record<string, string>>) =>
    await weft(agent, ['service', 'create', '-d', '--with-registry-auth', image], {
      files,
      env: { HOME: '/home/user' },
    });
  const files = { '/home/user/.docker/config.json': CONFIG };
  for (const [image, expected] of [
    ['nginx', { username: 'hub', password: 'a:b', serveraddress: 'docker.io' }],
    ['team/app:1', { username: 'hub', password: 'a:b', serveraddress: 'docker.io' }],
    [
      'registry.example.com:5000/app',
      {
        username: 'ann',
        password: 'secret',
        serveraddress: 'registry.example.com:5000',
        identitytoken: 'token',
      },
    ],
    ['other.example.com/app', { username: '', password: '', serveraddress: 'other.example.com' }],
  ] as const) {
    t.match(await create(image, files), { code: 0, stderr: '' });
    t.same(headers.pop(), expected, image);
  }
  t.match((await create('nginx', {})).code, 0, 'succeeds without saved credentials');
  const kept = await create('kept.example.com/app', files);
  t.match(kept.stderr, 'docker-credential-pass keeps the login for kept.example.com');
  const broken = await create('nginx', { '/home/user/.docker/config.json': '{"secret"' });
  t.match(
    broken.stderr,
    'weft: Cannot read /home/user/.docker/config.json: expected a JSON object\n',
  );
});
