// Tests that `stack deploy --dry-run` prints no value of a variable, against a real manager.
import { type Test, test } from 'tap';
import { VariableMask } from '../../../../src/features/stacks/cli/variable-mask.ts';
import { startRealManager } from '../../../cli/real-manager.ts';

const TEXTS = {
  command: ['serve', '--password', '$WORD'],
  entrypoint: 'run $WORD',
  environment: { A: '$WORD' },
  healthcheck: { test: 'check $WORD' },
  labels: { auth: '$WORD' },
  deploy: { labels: { auth: '$WORD' }, placement: { constraints: ['node.labels.a==$WORD'] } },
  hostname: '$WORD',
  user: '$WORD',
  working_dir: '/$WORD',
  volumes: ['/$WORD:/data'],
  extra_hosts: ['$WORD:192.0.2.1'],
  dns_search: ['$WORD'],
  sysctls: { 'kernel.domainname': '$WORD' },
  logging: { driver: 'splunk', options: { 'splunk-token': '$WORD' } },
  networks: { default: { aliases: ['$WORD'] } },
};

async function start(t: Test) {
  const { run, socket } = await startRealManager(t);
  return async (flag: string, age: string, web: object): Promise<string> => {
    const variables = { WORD: `hidden-${age}`, TOKEN: `hidden-${age}-2`, VERSION: `1.0-${age}` };
    const { stdout, stderr } = await run(
      `stack deploy --resolve-image never -c stack.yml ${flag} st`,
      JSON.stringify({ services: { web: { image: 'shop:$VERSION', ...web } } }),
      { env: { WEFT_HOST: `unix://${socket}`, ...variables } },
    );
    if (flag === '--dry-run') t.notMatch(stdout + stderr, /hidden/);
    return stdout + stderr;
  };
}

test('a dry run names each changed text without its old and new value', async (t) => {
  const deploy = await start(t);
  await deploy('-d', 'old', TEXTS);
  const changed = await deploy('--dry-run', 'new', { ...TEXTS, read_only: true });
  t.equal(changed.match(/: \*\*\* -> \*\*\*$/gm)?.length, 15, changed);
  t.match(changed, '  Image: shop:1.0-old -> shop:1.0-new\n');
  t.match(changed, / ReadOnly: \w+ -> true\n/);
  t.match(await deploy('--dry-run', 'new', {}), '  Args: *** -> none\n', 'without the variable');
});

test('a dry run masks a route with a variable, and an image with a secret', async (t) => {
  const deploy = await start(t);
  const web = { image: 'shop:$TOKEN', 'x-weft-http': 'a.test/$WORD:80' };
  t.match(await deploy('--dry-run', 'old', web), '  Labels.weft.http: ***\n');
  await deploy('-d', 'old', web);
  t.match(await deploy('--dry-run', 'new', web), /Image: \*\*\* -> .*weft.http: \*\*\* -> /s);
  t.match(await deploy('--dry-run', 'new', {}), '  Labels.weft.http: *** -> none\n');
});

test('an image that runs without the mark of a secret gets it on request, or with new tasks', async (t) => {
  const deploy = await start(t);
  await deploy('-d', 'old', { image: 'shop:hidden-old-2' });
  const image = 'shop:$TOKEN';
  t.match(await deploy('--dry-run', 'old', { image }), 'st_web is up to date');
  const labels = { 'x-weft.secret-image': 'true' };
  t.match(await deploy('--dry-run', 'old', { image, labels }), 'x-weft.secret-image: none ->');
  t.match(await deploy('--dry-run', 'old', { image, read_only: true }), 'secret-image: none ->');
  const scaled = {
    replicas: 2,
    restart_policy: { delay: '9s' },
    placement: { constraints: ['node.role==manager'] },
  };
  t.notMatch(await deploy('--dry-run', 'old', { image, deploy: scaled }), 'secret-image');
  t.match(await deploy('--dry-run', 'new', { image }), '  Image: *** -> ***\n');
});

test('the warnings and errors of a dry run name a variable in place of its value', async (t) => {
  const deploy = await start(t);
  for (const web of [
    { 'x-weft-allow-from': '$WORD' },
    { deploy: { replicas: '$WORD' } },
    { deploy: { labels: { 'weft.hold': '$WORD' } } },
  ]) {
    t.match(await deploy('--dry-run', 'new', web), /\$\{WORD\}/);
  }
});

test('a mask finds values that are quoted, cut, or begin with another', (t) => {
  const mask = new VariableMask();
  mask.add('A', 'open');
  mask.add('B', 'open"sesame');
  mask.add('C', '1');
  t.equal(mask.apply('1: open, "open\\"sesame", open"se…'), `1: \${A}, "\${B}", \${B}…`);
  t.end();
});

test('a mask finds the quoted pieces of a value, and leaves the same words elsewhere', (t) => {
  const mask = new VariableMask();
  mask.add('A', 'Route/"3,x');
  t.equal(
    mask.apply('3: route "a/route", "\\"3" or "x:80", not "xy" or "rout"'),
    `3: route "a/\${A}", "\${A}" or "\${A}:80", not "xy" or "rout"`,
  );
  t.end();
});

test('a dry run prints no piece of a value that a parser has split', async (t) => {
  const deploy = await start(t);
  for (const separator of [' "3,', ',', ':', '/', '=']) {
    for (const web of [
      { 'x-weft-http': ['s.test/$WORD:80'] },
      { 'x-weft-http': ['$WORD:80'] },
      { 'x-weft-allow-from': '$WORD' },
      { ports: ['$WORD:80'] },
      { volumes: ['$WORD:/data'] },
      { volumes: ['/data:/$WORD'] },
      { extra_hosts: ['$WORD'] },
      { tmpfs: ['/$WORD'] },
      { deploy: { placement: { constraints: ['$WORD==a'] } } },
    ]) {
      await deploy('--dry-run', `A${separator}hidden`, { image: 'shop', ...web });
    }
  }
});

test('events mask an image with a secret, also when it is replaced', async (t) => {
  const { run, socket, lab } = await startRealManager(t);
  const secrets = {
    TOKEN: 'hidden',
    APIKEY_PROD: 'hidden1',
    DBPASS_1: 'hidden2',
    KEY_TAG: 'hidden3',
  };
  const env = { WEFT_HOST: `unix://${socket}`, ...secrets, DB_PASS: 'shop', VALKEY_TAG: '3' };
  for (const tag of ['1', '$TOKEN', '$APIKEY_PROD', '$DBPASS_1', '$KEY_TAG', '2', '$VALKEY_TAG']) {
    const web = { image: `shop:${tag}`, environment: { A: '$DB_PASS' } };
    for (const flag of ['--dry-run', '-d']) {
      const command = `stack deploy --resolve-image never -c stack.yml ${flag} st`;
      const { stdout } = await run(command, JSON.stringify({ services: { web } }), { env });
      t.notMatch(stdout, /hidden/);
    }
  }
  t.notMatch(JSON.stringify(lab.manager.events), /hidden/);
  const images = lab.manager.events.flatMap(({ Actor }) => Actor.Attributes['image.new'] ?? []);
  t.same(images, ['***', '***', '***', '***', '***', 'shop:3']);
});
