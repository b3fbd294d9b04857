import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'tap';
import { startFakeAgent, weft } from '../fake-agent.ts';

const CONFIG = JSON.stringify({
  auths: {
    'https://index.docker.io/v1/': { auth: btoa('hub:a:b') },
    'registry.example.com:5000': { auth: btoa('ann:secret'), identitytoken: 'token' },
  },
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
  const broken = await create('nginx', { '/home/user/.docker/config.json': '{"secret"' });
  t.match(
    broken.stderr,
    'weft: Cannot read /home/user/.docker/config.json: expected a JSON object\n',
  );
});

/** Credential helper that responds according to the registry on its standard input. */
const HELPER = `#!/bin/sh
[ "$1" = get ] || exit 9
read -r registry
case $registry in
  https://index.*/v1/) echo '{"Username":"hub","Secret":"from-store"}' ;;
  token.example.com) echo '{"Username":"<token>","Secret":"refresh"}' ;;
  locked.example.com) echo 'the keyring is locked'; exit 1 ;;
  garbled.example.com) echo '{"Secret":"hidden' ;;
  *) echo 'credentials not found in native keychain'; exit 1 ;;
esac
`;

test('--with-registry-auth asks the credential helpers', async (t) => {
  const PATH = mkdtempSync(join(tmpdir(), 'weft-helpers-'));
  t.teardown(() => rmSync(PATH, { recursive: true }));
  const install = (name: string, script: string) =>
    writeFileSync(join(PATH, `docker-credential-${name}`), script, { mode: 0o755 });
  install('store', HELPER);
  install('cloud', `#!/bin/sh\necho '{"Username":"robot","Secret":"from-cloud"}'\n`);
  const config = JSON.stringify({
    auths: {
      'file.example.com': { auth: btoa('ann:a') },
      'cloud.example.com': { auth: btoa('old:b') },
    },
    credsStore: 'store',
    credHelpers: { 'cloud.example.com': 'cloud', 'absent.example.com': 'absent' },
  });
  let sent: unknown;
  const agent = await startFakeAgent(t, { 'POST /services/create': { ID: 'id' } }, (request) => {
    sent = JSON.parse(
      Buffer.from(String(request.headers['x-registry-auth']), 'base64url').toString(),
    );
  });
  const create = (image: string) =>
    weft(agent, ['service', 'create', '-d', '--with-registry-auth', image], {
      files: { '/config/config.json': config },
      env: { DOCKER_CONFIG: '/config', PATH },
    });
  for (const [image, expected] of [
    ['nginx', { username: 'hub', password: 'from-store' }],
    ['cloud.example.com/app', { username: 'robot', password: 'from-cloud' }],
    ['token.example.com/app', { username: /^$/, password: /^$/, identitytoken: 'refresh' }],
    ['file.example.com/app', { username: 'ann', password: 'a' }],
    ['public.example.com/app', { username: /^$/, password: /^$/ }],
  ] as const) {
    t.equal((await create(image)).code, 0, image);
    t.match(sent, expected);
  }
  const requests = agent.requests.length;
  for (const [name, reason] of [
    ['locked', 'store: the keyring is locked'],
    ['garbled', 'store: expected JSON with Username and Secret as its output'],
    ['absent', 'absent: it is not in $PATH'],
  ]) {
    t.equal(
      (await create(`${name}.example.com/app`)).stderr,
      `weft: Cannot get the credentials for ${name}.example.com from docker-credential-${reason}\n`,
    );
  }
  t.equal(agent.requests.length, requests, 'a failed helper creates nothing');
});

test('--with-registry-auth refuses a malformed login and a path as a credential helper', async (t) => {
  const agent = await startFakeAgent(t, {});
  for (const [config, stderr] of [
    [{ credsStore: 'x/../tool' }, /credential helper "x\/..\/tool" of .*: expected a name/],
    [{ credsStore: 'a\0b' }, /credential helper "a\\u0000b" of .*: expected a name/],
    [{ auths: { 'example.com': { auth: 1234 } } }, /login for example.com in .*: expected strings/],
  ] as const) {
    const argv = ['service', 'create', '-d', '--with-registry-auth', 'example.com/app'];
    const files = { '/config/config.json': JSON.stringify(config) };
    t.match(await weft(agent, argv, { files, env: { DOCKER_CONFIG: '/config' } }), {
      code: 1,
      stderr,
    });
  }
  t.strictSame(agent.requests, []);
});
