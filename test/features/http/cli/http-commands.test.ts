// Tests the flags, commands and Compose keys for HTTP routes against a real manager.
import { type Test, test } from 'tap';
import { findService } from '../../../../src/manager/state/lookup.ts';
import { startRealManager } from '../../../cli/real-manager.ts';

const DEPLOY = 'stack deploy -d -c stack.yml st';

/** Returns a Compose file whose services have the given fields, one service per line from line 3. */
function stackOf(services: Record<string, string>): string {
  const lines = Object.entries(services).map(([name, own]) => `  ${name}: {command: x, ${own}}\n`);
  return `x-weft-runtime: process\nservices:\n${lines.join('')}`;
}

async function start(t: Test) {
  const manager = await startRealManager(t);
  return {
    ...manager,
    record: (name: string) => findService(manager.lab.manager.state, name),
    routes: async () => {
      const { stdout } = await manager.run('http ls --format {{.Route}}:{{.Port}}={{.Service}}');
      return stdout.trim().replaceAll('\n', ' ');
    },
  };
}

test('flags replace, add and remove routes', async (t) => {
  const { run, must, routes, record } = await start(t);
  const created = await run(
    'service create -d --name s --runtime process --http A.test:80,b.test/x/:81 x',
  );
  t.match(created.stderr, /no proxy serves the routes of service s: run "weft http enable"/);
  t.match(
    (await run('service inspect --pretty s')).stdout,
    'HTTP Routes:\n a.test:80\n b.test/x:81\n',
  );
  for (const [flags, expected] of [
    ['--env-add A=1', 'a.test:80=s b.test/x:81=s'],
    ['--http-add a.test:82 --http-add c.test:1', 'a.test:82=s b.test/x:81=s c.test:1=s'],
    ['--http-rm B.test/x/ --http-rm c.test:1', 'a.test:82=s'],
    ['--http bücher.test:1 --http d.test:2', 'd.test:2=s xn--bcher-kva.test:1=s'],
    ['--http-rm bücher.test,d.test', ''],
  ]) {
    await must(`service update -d ${flags} s`);
    t.equal(await routes(), expected);
  }
  t.same(record('s').spec.Labels, { 'weft.runtime': 'process' });
  for (const [flags, message] of [
    ['--http-rm a.test', 'Cannot use --http-rm a.test: the service has no route'],
    ['--http a.test', 'expected HOST[/PREFIX]:PORT'],
    ['--http-add a.test:1 --http-add a.test:2', 'Cannot route a.test to 1 and 2'],
  ]) {
    t.match(await run(`service update -d ${flags} s`), { code: /^[1-9]/, stderr: message });
  }
});

test('`http enable` passes its flags on, and refuses contradictions', async (t) => {
  const { run, must, record } = await start(t);
  t.match((await run('http ls')).stderr, /no proxy runs/);
  for (const [flags, message] of [
    ['', 'expected --email or --no-acme'],
    [' --no-acme --email a@b.test', 'Cannot use --no-acme with --email'],
    [' --no-acme --acme-eab-kid 1', 'Cannot use --no-acme with'],
    [' --email a@b.test --acme-eab-kid 1 --acme-eab-secret s', 'there is no secret s'],
    [' --with-registry-auth', 'Cannot use --with-registry-auth alone: expected --image'],
    [' --email nobody', /--email.*expected an address such as/],
    [
      ' --email a@b.test --acme-directory http://ca.test',
      /--acme-directory.*expected an https URL/,
    ],
    [' --email a@b.test --acme-ca missing.pem', 'there is no such file'],
    [' --email a@b.test --acme-ca /home/user/stack.yml', /--acme-ca.*expected certificates in PEM/],
  ] as const) {
    t.match(await run(`http enable -d${flags}`, 'text'), { code: 1, stderr: message });
  }
  await must(
    'http enable -d --no-acme --image own --from 192.0.2.0/24 --constraint node.role==manager',
  );
  t.match(record('weft-http').spec, {
    Labels: { 'weft.http-proxy': 'no-acme', 'weft.publish': /^80,from=192.0.2.0\/24 443,from=/ },
    TaskTemplate: { ContainerSpec: { Image: 'own' }, Placement: { Constraints: [/manager/] } },
  });
  await must('http enable -d --from any');
  t.notOk(record('weft-http').spec.Labels?.['weft.publish']);
  t.equal(
    (await run('http ls')).stderr,
    'Warning: no proxy runs: see "weft service ps weft-http"\n',
  );
  await must('http disable');
  t.equal((await run('service ls -q')).stdout, '');
});

test('a stack takes routes as text, list or label, and `stack config` keeps them', async (t) => {
  const { run, routes } = await start(t);
  const stack = stackOf({
    a: 'x-weft-http: "A.test:80, a.test/x:81"',
    b: 'x-weft-http: ["*.b.test:80", "b.test:80"]',
    c: 'deploy: {labels: {weft.http: "c.test:80"}}',
    d: 'x-weft-http: ""',
  });
  t.match(await run(`${DEPLOY} --dry-run`, stack), {
    stdout: 'Would create service st_a\n  Labels.weft.http: a.test:80,a.test/x:81\n',
    stderr: /no proxy serves the routes of service st_a/,
  });
  await run(DEPLOY, stack);
  t.equal(
    await routes(),
    '*.b.test:80=st_b a.test:80=st_a a.test/x:81=st_a b.test:80=st_b c.test:80=st_c',
  );
  const { stdout: printed } = await run('stack config -c stack.yml', stack);
  t.match((await run(`${DEPLOY} --dry-run`, printed)).stdout, /Nothing would change/);
});

test("errors of a stack's routes have file and line, and change nothing", async (t) => {
  const { run } = await start(t);
  const label = (text: string) => `deploy: {labels: {weft.http: "${text}"}}`;
  for (const [b, message] of [
    ['x-weft-http: ["b.test:1", "b.test"]', /x-weft-http\[1\].*cannot use the route "b.test"/],
    ['x-weft-http: {b.test: 80}', /x-weft-http.*expected a string or a list/],
    ['x-weft-http: "a.test:81"', /x-weft-http.*service st_a has the route a.test/],
    [label('a.test:81'), /deploy.labels.*service st_a has the route a.test/],
    [label('b.test'), /deploy.labels.*Cannot use the route "b.test"/],
    [`x-weft-http: "b.test:1", ${label('c.test:1')}`, /contradicts the label weft.http/],
  ] as const) {
    const { code, stdout, stderr } = await run(
      DEPLOY,
      stackOf({ a: 'x-weft-http: "a.test:80"', b }),
    );
    t.same([code, stdout], [1, '']);
    t.match(stderr, /^weft: stack.yml:4: services.b\./);
    t.match(stderr, message);
  }
  const misplaced = stackOf({ a: 'labels: {weft.http: "a.test:80"}' });
  t.match((await run(DEPLOY, misplaced)).stderr, /weft.http has no effect on a container/);
});

test('a deployment moves and swaps routes in any order, and replaces no task', async (t) => {
  const { run, must, routes, record } = await start(t);
  const stack = (a: string, b: string) =>
    stackOf({ a: `x-weft-http: "${a}"`, b: `x-weft-http: "${b}"` });
  await must(DEPLOY, stack('x.test:1', 'y.test:2'));
  t.equal(
    (await run(`${DEPLOY} --dry-run`, stack('y.test:1', 'x.test:2'))).stdout,
    `Would update service st_a
  Labels.weft.http: x.test:1 -> y.test:1
Would update service st_b
  Labels.weft.http: y.test:2 -> x.test:2
Dry run: nothing was changed
`,
  );
  for (const [a, b, expected] of [
    ['y.test:1', 'x.test:2', 'x.test:2=st_b y.test:1=st_a'],
    ['x.test:1,y.test:1', '', 'x.test:1=st_a y.test:1=st_a'],
    ['x.test:1', 'y.test:2', 'x.test:1=st_a y.test:2=st_b'],
  ] as const) {
    await must(DEPLOY, stack(a, b));
    t.equal(await routes(), expected);
  }
  t.same([record('st_a').taskVersion, record('st_b').taskVersion], [1, 1]);
  await must('service rollback -d st_a');
  const renamed = stackOf({ a: 'x-weft-http: "x.test:1"', c: 'x-weft-http: "y.test:2"' });
  t.match((await run(DEPLOY, renamed)).stderr, /service st_b has the route y.test/);
  await must(`${DEPLOY} --prune`, renamed);
  t.equal(await routes(), 'x.test:1=st_a y.test:2=st_c');
});
