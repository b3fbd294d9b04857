// Tests the flags and Compose fields for traffic rules and restricted ports, with a real manager.
import { type Test, test } from 'tap';
import { accessLabelsOf } from '../../../src/protocol/options/access-labels.ts';
import { startRealManager } from '../real-manager.ts';

const DEPLOY = 'stack deploy -d -c stack.yml st';

async function start(t: Test) {
  const manager = await startRealManager(t);
  const access = async (service: string) =>
    accessLabelsOf((await manager.lab.get(`/services/${service}`)).body.Spec.Labels);
  const create = (flags: string) => manager.run(`service create -d --runtime process ${flags} x`);
  const update = (flags: string) => manager.run(`service update -d db ${flags}`);
  return { ...manager, access, create, update };
}

test('the flags for rules edit the enforced lists and the trial', async (t) => {
  const { must, run, access, create, update } = await start(t);
  await must('network create admin');
  await create('--name web --network admin');
  t.match(
    (await create('--name lone -p 81:80 --allow-from web,outside')).stderr,
    /^Warning: access: service web shares no network with service lone, [^\n]*\n$/,
  );
  await must('service rm lone');
  t.match(await create('--name db --network admin --allow-from web:5432,admin --allow-from wbe'), {
    code: 0,
    stderr: /^Warning: access: there is no service wbe: [^\n]*\n$/,
  });
  for (const [flags, allow, more] of [
    ['--allow-from-rm wbe,admin', 'web:5432'],
    [
      '--allow-from-add admin --trial',
      'web:5432',
      { 'weft.trial.allow-from': 'web:5432,network:admin' },
    ],
    ['--trial-enforce', 'web:5432,network:admin'],
    ['--deny-from 22 --trial', 'web:5432,network:admin', { 'weft.trial.deny-from': 'any:22' }],
    ['--trial-discard', 'web:5432,network:admin'],
    ['--allow-from-rm web:5432 --allow-from-rm network:admin', 'none'],
    ['--allow-from-add web --deny-from-add web:22', 'web', { 'weft.deny-from': 'web:22' }],
    [
      '--deny-from-rm web:22 --allow-from outside --trial',
      'web',
      {
        'weft.deny-from': 'web:22',
        'weft.trial.allow-from': 'outside',
        'weft.trial.deny-from': '',
      },
    ],
    ['--allow-from outside --deny-from=', 'outside'],
  ] as const) {
    t.equal((await update(flags)).code, 0, flags);
    t.strictSame(await access('db'), { 'weft.allow-from': allow, ...more });
  }
  t.match(
    (await run('service inspect --pretty db')).stdout,
    'Traffic Rules:\n Allow from:\toutside\n',
  );
  for (const [flags, stderr] of [
    ['--allow-from web:99999', 'cannot read the rule "web:99999": expected ports from 1 to 65535'],
    ['--allow-from-rm web', 'Cannot use --allow-from-rm web: expected one of outside'],
    ['--trial', 'Cannot use --trial alone'],
    ['--trial-enforce', 'it has no rules on trial'],
  ] as const) {
    t.match(await update(flags), { code: 1, stderr }, flags);
  }
  t.match((await update('--allow-from web --publish-add 80')).stderr, 'allow "outside"');
});

test('a network denies by default, also on trial', async (t) => {
  const { lab, must, run } = await start(t);
  for (const [line, value] of [
    ['create --deny-by-default --trial', 'trial'],
    ['update -d --deny-by-default', 'true'],
    ['update -d --deny-by-default=false', 'false'],
  ]) {
    await must(`network ${line} app`);
    t.equal((await lab.get('/networks/app')).body.Options['weft.deny-by-default'], value);
  }
  t.match(await run('network update app'), { code: 1, stderr: 'No change given' });
  t.match(await run('network update --attachable app'), { code: 0 });
  t.match(await run('network inspect app'), { stdout: '"Attachable": true' });
  t.match(await run('network update --attachable=false app'), {
    code: 1,
    stderr: 'stays attachable',
  });
  t.match(await run('network update --attachable ingress'), {
    code: 1,
    stderr: 'cannot be attachable',
  });
});

test('a port keeps its restriction until a flag lifts it', async (t) => {
  const { lab, run, access, create, update } = await start(t);
  await create(
    '--name db -p 127.0.0.1:5432:5432 -p [::1]:5432:5432 -p 127.0.0.1::22 -p 80-81:80-81,from=10.0.0.0/8 ' +
      '-p target=53,published=53,protocol=udp,mode=host,on=Eth1',
  );
  const others = '53/udp,on=Eth1 5432/tcp,on=127.0.0.1,on=::1';
  t.strictSame(await access('db'), {
    'weft.publish': `0:22/tcp,on=127.0.0.1 ${others} 80-81/tcp,from=10.0.0.0/8`,
  });
  t.match(
    (await run('service ls')).stdout,
    '*:80-81->80-81/tcp (from=10.0.0.0/8), *:5432->5432/tcp (on=127.0.0.1,on=::1), 127.0.0.1:30000->22/tcp',
  );
  await lab.time.advance(1_000);
  t.match((await run('service ps db')).stdout, '*:53->53/udp (on=Eth1)');
  t.match((await run('service inspect --pretty db')).stdout, '  From = 10.0.0.0/8\n');
  await update('--publish-add 80:8080 --publish-rm 22 --publish-rm 81');
  t.strictSame(await access('db'), { 'weft.publish': `${others} 80/tcp,from=10.0.0.0/8` });
  t.match((await update('--publish-add 80:8080,from=any')).stderr, 'no longer restricted by from=');
  t.strictSame(await access('db'), { 'weft.publish': others });
  for (const [flags, stderr] of [
    ['--publish-add 80:80,from=10.0.0.0/8,10.1.0.0/16', '"10.1.0.0/16" is not a field of a port'],
    ['--publish-add 80:80,from=web', 'cannot use from="web": expected an address'],
    ['--publish-add 127.0.0.1:80:80,on=eth1', 'expected either the address or on='],
    ['--publish-add 80:80,on=lo --publish-add 80:80', 'Cannot publish port 80/tcp twice'],
    ['--label-rm weft.publish', 'would open the restricted port'],
  ] as const) {
    t.match(await update(flags), { code: 1, stderr }, flags);
  }
});

const stackOf = (db: string, network = '{}'): string => `x-weft-runtime: process
networks: {default: ${network}}
services:
  web: {command: x}
  db:
    command: x
    ${db}
`;

test('a Compose file sets rules with the names of the file', async (t) => {
  const { lab, run, must, access } = await start(t);
  const stack = stackOf(
    'x-weft-allow-from: ["web:5432", default, proxy_traefik]\n    x-weft-trial-deny-from: web',
  );
  t.match(await run(DEPLOY, stack), {
    code: 0,
    stderr:
      /^Warning: stack.yml:7: services.db.x-weft-allow-from: there is no service proxy_traefik[^\n]*\n$/,
  });
  t.strictSame(await access('st_db'), {
    'weft.allow-from': 'st_web:5432,network:st_default,proxy_traefik',
    'weft.trial.deny-from': 'st_web',
  });
  const { stdout: config } = await run('stack config -c stack.yml', stack);
  t.match((await run(DEPLOY, config)).stdout, 'st_db is up to date');
  await must(
    DEPLOY,
    stackOf('x-weft-allow-from: []', '{driver_opts: {weft.deny-by-default: "true"}}'),
  );
  t.strictSame(await access('st_db'), { 'weft.allow-from': 'none' });
  t.equal((await lab.get('/networks/st_default')).body.Options['weft.deny-by-default'], 'true');
});

test('a Compose file restricts ports, and says when it opens one', async (t) => {
  const { run, must, access } = await start(t);
  const long = '{target: 80, published: 80, x-weft-from: [10.0.0.0/8], x-weft-on: eth1}';
  await must(
    DEPLOY,
    stackOf(`ports: ["127.0.0.1:5432:5432", "[::1]:5432:5432", "0.0.0.0:81:81", ${long}]`),
  );
  t.strictSame(await access('st_db'), {
    'weft.publish': '5432/tcp,on=127.0.0.1,on=::1 80/tcp,from=10.0.0.0/8,on=eth1',
  });
  const open = stackOf('ports: ["5432:5432"]');
  t.match(await run(DEPLOY, open), {
    code: 0,
    stderr: 'port 5432/tcp of service st_db is no longer',
  });
  t.match((await run(DEPLOY, open)).stdout, 'st_db is up to date');
});

test('a mistake in rules or restrictions names its line, and deploys nothing', async (t) => {
  const { lab, run } = await start(t);
  for (const [fields, stderr] of [
    [
      'x-weft-allow-from:\n      - web\n      - web:x',
      'stack.yml:9: services.db.x-weft-allow-from[1]: cannot read the rule',
    ],
    ['x-weft-allow-from: [{web: 80}]', 'expected a string or a list of strings'],
    [
      'x-weft-allow-from: [none, web]',
      'stack.yml:7: services.db.x-weft-allow-from[1]: cannot use "none"',
    ],
    ['x-weft-alow-from: web', 'expected x-weft-allow-from'],
    ['deploy: {labels: {weft.allow-from: "a b"}}', 'stack.yml:7: services.db.deploy.labels'],
    ['labels: {weft.allow-from: web}', 'expected a service label of that name'],
    ['x-weft-deny-from: a\n    deploy: {labels: {weft.deny-from: b}}', 'contradicts the label'],
    ['ports: ["localhost:80:80"]', 'stack.yml:7: services.db.ports[0].host_ip: cannot read'],
    ['ports: [{target: 80, x-weft-from: []}]', 'x-weft-from is empty'],
    ['ports: [{target: 80, x-weft-form: 10.0.0.1}]', 'expected x-weft-from or x-weft-on'],
    ['ports: ["127.0.0.1:80:80", "80:80"]', '80/tcp is published at'],
    [
      'ports: ["127.0.0.1:80:80"]\n    deploy: {labels: {weft.publish: ""}}',
      'expected "80/tcp,on=127.0.0.1" in the label',
    ],
  ] as const) {
    t.match(await run(DEPLOY, stackOf(fields)), { code: 1, stderr }, fields);
  }
  t.strictSame((await lab.get('/services')).body, []);
});
