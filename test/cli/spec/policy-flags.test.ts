// Tests the flags, labels and Compose fields for the policies of a service, with a real manager.
import { type Test, test } from 'tap';
import { nodeWarnings } from '../../../src/manager/objects/node-warnings.ts';
import { readPolicies } from '../../../src/protocol/options/service-policies.ts';
import { weft } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

const DEPLOY = 'stack deploy -d -c stack.yml st';

async function start(t: Test) {
  const manager = await startRealManager(t);
  const policies = async (service: string) =>
    readPolicies((await manager.lab.get(`/services/${service}`)).body.Spec.Labels);
  const create = (flags: string) => manager.run(`service create -d --runtime process ${flags} x`);
  const update = (flags: string) => manager.run(`service update -d web ${flags}`);
  return { ...manager, policies, create, update };
}

test('flags set, change and reset policies, and replace no task', async (t) => {
  const { lab, run, policies, create, update } = await start(t);
  const taskIds = async (): Promise<string[]> => {
    await lab.time.advance(1_000);
    return (await lab.get('/tasks')).body.map(({ ID }: { ID: string }) => ID);
  };
  await create(
    '--name web --balance client --client-timeout 10m --prefer node.labels.zone --slow-start 30s ' +
      '--weight slot=1:3,node=a:0 --weight node.labels.size=x:l:4 --hold 1.5s --no-rebalance',
  );
  t.strictSame(await policies('web'), {
    balance: 'client',
    clientTimeoutMs: 600_000,
    prefer: { kind: 'label', name: 'zone' },
    weights: [
      { kind: 'slot', slot: 1, weight: 3 },
      { kind: 'node', hostname: 'a', weight: 0 },
      { kind: 'label', name: 'size', value: 'x:l', weight: 4 },
    ],
    slowStartMs: 30_000,
    holdMs: 1_500,
    rebalance: false,
  });
  const before = await taskIds();
  await update(
    '--balance none --client-timeout none --weight none --slow-start none --hold none --rebalance ' +
      '--prefer same-node --outlier-detection off --canary 12.5% --replicas 1..3 --target-connections 50',
  );
  t.strictSame(await policies('web'), {
    prefer: { kind: 'same-node' },
    outlierDetection: false,
    replicas: { min: 1, max: 3 },
    targetConnections: 50,
    canaryShare: 0.125,
    rebalance: true,
  });
  t.equal(before.length, 1);
  t.strictSame(await taskIds(), before);
  t.match((await run('service inspect --pretty web')).stdout, 'Policies:\n prefer:\tsame-node\n');
  await update('--replicas 2');
  t.equal((await policies('web')).replicas, undefined, 'a number ends autoscaling');
});

test('an invalid or useless policy is refused with its name', async (t) => {
  const { create, update } = await start(t);
  await create('--name web');
  for (const [flags, stderr] of [
    ['--balance random', /--balance.*expected maglev, least-connections or client/],
    ['--hold 3m', /--hold.*expected a duration from 0s to 2m/],
    ['--canary 10', /--canary.*expected a share from 0.1% to 99%/],
    ['--weight slot=0:1', /--weight.*such as slot=1:3/],
    ['--weight node==a:0', /--weight.*expected one "="/],
    ['--label-add weft.weight=slot=1:1,node.labels.a==b:2', /weft.weight.*expected one "="/],
    ['--replicas 3..2', /--replicas.*expected MIN..MAX/],
    ['--replicas 0..2', /weft.replicas.*expected --target-connections/],
    ['--target-connections 5', /--target-connections alone: expected a range/],
    [
      '--label-add weft.slow-start=soon',
      /Labels\["weft.slow-start"\]: "soon", expected a duration/,
    ],
    ['--hold 1s --endpoint-mode dnsrr', /weft.hold.*expected the mode vip/],
  ] as const) {
    t.match(await update(flags), { code: 1, stderr }, flags);
  }
  t.match(await update('--container-label-add weft.hold=1s'), {
    code: 0,
    stderr: /no effect on a container: did you mean a service label/,
  });
  t.match((await create('--mode global --rebalance')).stderr, 'expected the mode replicated');
});

test('a value that matches nothing gives a warning', async (t) => {
  const { lab, agent, nodeId, must, create, update } = await start(t);
  await must(`node update --label-add zone=east ${nodeId}`);
  t.equal((await create('--name web -p 80:80,on=eth9')).stderr, '', 'no interface is known yet');
  const description = lab.manager.state.find('nodes', nodeId)?.description;
  if (description === undefined) throw new Error('The node has not joined');
  const report = (interfaces: string[]) =>
    agent.report([], { description: { ...description, interfaces } });
  await report(['eth0', 'lo']);
  for (const [flags, warning] of [
    ['--weight node=Alpha:0', 'there is no node Alpha; did you mean alpha?'],
    ['--weight node.labels.zone=north:2', 'no node has the label zone=north'],
    ['--weight node=alpha:1,node.labels.zone=east:2,slot=9:1', ''],
    ['--prefer samenode', 'no node has the label samenode; did you mean same-node?'],
    ['--hold 1s', ''],
    ['--prefer zone', ''],
    ['--label-add weft.client-timeout=1m', 'it needs --balance client'],
    ['--label-add weft.canary-time=1m', 'it needs a share'],
    ['--publish-add 80:80,on=eth0,on=lo,on=veth1,on=192.0.2.1', ''],
    ['--label-add weft.deny-from=127.0.0.1', 'a rule for 127.0.0.1 matches nothing'],
    ['--publish-add 80:80,on=eth7', 'on=eth7 of service web admits no client'],
  ] as const) {
    const { code, stderr } = await update(flags);
    t.ok(code === 0 && (warning === '' ? stderr === '' : stderr.includes(warning)), flags, {
      stderr,
    });
  }
  t.match(nodeWarnings(lab.manager.state), [/^on=eth7 of service web/]);
  await report(['eth7']);
  t.same(nodeWarnings(lab.manager.state), []);
});

test('a preference for a missing label zone is not taken for a misspelled none', async (t) => {
  const { create, update } = await start(t);
  t.match((await create('--name web --prefer zone')).stderr, /no node has the label zone\n/);
  t.match((await update('--prefer None')).stderr, 'did you mean none?');
});

test('a stored weight with == keeps its meaning', async (t) => {
  t.same(readPolicies({ 'weft.weight': 'node==a:0,slot=1:2' }).weights, [
    { kind: 'node', hostname: '=a', weight: 0 },
    { kind: 'slot', slot: 1, weight: 2 },
  ]);
});

const stackOf = (fields: string): string => `x-weft-runtime: process
services:
  web:
    command: x
    ${fields.replaceAll('\n', '\n    ')}
`;

test('the weights of an overriding Compose file come first', async (t) => {
  const { lab, socket } = await start(t);
  await weft(undefined, 'stack deploy -d -c a.yml -c b.yml st'.split(' '), {
    env: { WEFT_HOST: `unix://${socket}` },
    files: {
      '/home/user/a.yml': stackOf('x-weft-weight: ["node=alpha:2", "slot=1:5"]'),
      '/home/user/b.yml': 'services: {web: {x-weft-weight: ["slot=1:0"]}}',
    },
  });
  const { Labels } = (await lab.get('/services/st_web')).body.Spec;
  t.equal(Labels['weft.weight'], 'slot=1:0,node=alpha:2');
});

test('a Compose file sets policies, and its errors name the line', async (t) => {
  const { run, must, policies } = await start(t);
  const stack = stackOf(
    'x-weft-weight: ["slot=1:2", "slot=2:5"]\nx-weft-replicas: 0..4\n' +
      'x-weft-target-connections: 20\nx-weft-rebalance: true\nx-weft-outlier-detection: off',
  );
  await must(DEPLOY, stack);
  t.strictSame(await policies('st_web'), {
    weights: [
      { kind: 'slot', slot: 1, weight: 2 },
      { kind: 'slot', slot: 2, weight: 5 },
    ],
    outlierDetection: false,
    replicas: { min: 0, max: 4 },
    targetConnections: 20,
    rebalance: true,
  });
  const { stdout: config } = await run('stack config -c stack.yml', stack);
  t.match((await run(DEPLOY, config)).stdout, 'st_web is up to date');
  for (const [fields, stderr] of [
    [
      'x-weft-hold: 10',
      'stack.yml:5: services.web.x-weft-hold: "10" is invalid: expected a duration',
    ],
    ['x-weft-hold: 1s\ndeploy: {labels: [weft.hold=2s]}', 'contradicts the label weft.hold'],
    ['x-weft-replicas: 0..2', 'stack.yml:5: services.web.x-weft-replicas: '],
  ] as const) {
    t.match(await run(DEPLOY, stackOf(fields)), { code: 1, stderr }, fields);
  }
});
