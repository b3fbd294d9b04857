import { test } from 'tap';
import { initSchema } from '../../src/node/common/swarm-requests.ts';
import { parseValue } from '../../src/protocol/http/request-body.ts';
import { backupSchema } from '../../src/protocol/messages/host-messages.ts';
import { startRealManager } from './real-manager.ts';

const CREATE = 'service create -d --name new';
const DEPLOY = 'stack deploy -d -c stack.yml st';
const WEB = 'services: {web: {image: a}}';

const network = (fields: string): string => `${WEB}\nnetworks: {default: {${fields}}}`;
const service = (fields: string): string => `services: {web: {image: a, ${fields}}}`;

const REFUSED: readonly (readonly [line: string, message: string, stack?: string])[] = [
  [
    'network create --opt encryptd n',
    'Options.encryptd is not supported: "" was given, expected one of encrypted, ',
  ],
  ['network create --opt encrypted --opt weft.hostreach= n', 'Options.weft.hostreach is not'],
  ['network create --opt encryption=true n', 'Options.encryption is not supported'],
  ['network create --opt weft.host-reach n', 'weft.host-reach: expected "true" or "false"'],
  ['network create --opt weft.multicast=on n', 'weft.multicast: expected "true" or "false"'],
  ['network create -o weft.multicast=true -o weft.multicast-rate=1e3 n', 'from 1 to 1000000'],
  ['network create --opt weft.multicast-rate=5 n', 'expected no rate without weft.multicast=true'],
  [DEPLOY, 'weft.multicast is "1": expected "true"', network('driver_opts: {weft.multicast: 1}')],
  ['network create --label weft.host-reach=false n', 'a driver option of that name (--opt'],
  ['node update --label-add weft.allow-from=x alpha', 'a service label of that name'],
  [`${CREATE} --container-label weft.deny-from=x a`, 'a service label of that name'],
  [`${CREATE} --container-label weft.securty-opt=x a`, 'expected weft.security-opt'],
  [`${CREATE} --weight 5 a`, 'such as slot=1:3'],
  ['network create --label Weft.encrypted n', 'Labels["Weft.encrypted"]'],
  [`${CREATE} --label weft.runtime=proces a`, 'proces'],
  [`${CREATE} --cap-drop NET_RAWW a`, '"CAP_NET_RAWW" was given'],
  [`${CREATE} --network name=st_default,driver-opt=encrypted=true a`, 'DriverOpts["encrypted"]'],
  [`${CREATE} --network name=st_default,encrypted a`, '"encrypted" is not a field'],
  [`${CREATE} --mount target=/a,readonyl a`, '"readonyl" is not a field'],
  [`${CREATE} --mount target=/a,readonly=ture a`, '"ture" was given'],
  [`${CREATE} --secret source=s,mod=0400 a`, '"mod=0400" is not a valid field'],
  [`${CREATE} --publish target=80,mod=host a`, '"mod=host" is not a field'],
  [`${CREATE} --read-only=ture a`, '--read-only=ture'],
  ['update --autolock=ture', 'ture'],
  [
    DEPLOY,
    'stack.yml:2: networks.default.driver_opts: weft.hostreach is not',
    network('driver_opts: {weft.hostreach: ""}'),
  ],
  [
    DEPLOY,
    'stack.yml:2: networks.default.driver_opts: encryptd is not',
    network('driver_opts: {encryptd: ""}'),
  ],
  [DEPLOY, 'is "ture": expected "true" or', network('driver_opts: {weft.host-reach: ture}')],
  [DEPLOY, 'networks.default.x-weft-encrypted is not an', network('x-weft-encrypted: true')],
  [DEPLOY, 'stack.yml:1: x-weft-runtme is not an', `x-weft-runtme: process\n${WEB}`],
  [DEPLOY, 'web.deploy.x-weft-runtime is not an', service('deploy: {x-weft-runtime: docker}')],
  [
    DEPLOY,
    'DriverOpts["encrypted"]',
    service('networks: {default: {driver_opts: {encrypted: ""}}}'),
  ],
];

test('a command with an unknown option, label, field or value changes nothing, and the error names the culprit', async (t) => {
  const { lab, run, must } = await startRealManager(t);
  await must(DEPLOY, `x-other: 1\n${WEB}`);
  await lab.time.advance(1_000);
  const { revision } = await lab.store.list('');
  for (const [line, message, stack] of REFUSED) {
    const { code, stderr } = await run(line, stack);
    t.not(code, 0, stack ?? line);
    t.match(stderr, message);
  }
  const { Version, Spec } = (await lab.get('/swarm')).body;
  const spec = { ...Spec, Labels: { 'weft.hostreach': 'off' } };
  const { body } = await lab.post(`/swarm/update?version=${Version.Index}`, spec);
  t.match(body.message, 'no such label for a cluster, expected weft.host-reach');
  t.equal((await lab.store.list('')).revision, revision);
});

test("a user's own weft.* label is stored, with a warning", async (t) => {
  const { lab, run, must } = await startRealManager(t);
  await must(DEPLOY, WEB);
  for (const [line, warning, stack] of [
    ['network create --label weft.owner=a n', 'label weft.owner has no effect on a network\n'],
    ['network create --label weft.multicast=true m', 'a driver option of that name'],
    ['node update --label-add weft.owner=a alpha', 'weft.owner is no setting of weft for a node'],
    ['secret create --label weft.sealed s -', 'weft.sealed is no setting of weft for a secret'],
    ['config create --label weft.sealed c -', 'weft.sealed is no setting of weft for a config'],
    [`${CREATE} --label weft.runtme=process a`, 'did you mean weft.runtime?'],
    ['service create -d --container-label weft.runtime=process a', 'a service label of that name'],
    [
      'service create -d --label com.example.allow-from=x a',
      'label com.example.allow-from has no effect',
    ],
    ['service create -d --label weft.devices=/dev/kvm a', 'a container label of that name'],
    [DEPLOY, 'did you mean weft.hold?', service('deploy: {labels: {x-weft-hold: 1s}}')],
    [DEPLOY, 'x-allow-from has no effect: rules need x-weft-allow-from', `x-allow-from: a\n${WEB}`],
    ['service update -d --label-add weft.owner=a st_web', 'weft.owner has no effect on a service'],
    ['service update -d --label-add weft.weight=5 st_web', 'expected rules such as slot=1:5'],
  ] as const) {
    t.match(await run(line, stack), { code: 0, stderr: warning }, stack ?? line);
  }
  const labels = async (path: string) => (await lab.get(path)).body.Spec.Labels;
  t.match(await labels('/services/st_web'), { 'weft.owner': 'a', 'weft.weight': '5' });
  t.same(await labels('/nodes/alpha'), { 'weft.owner': 'a' });
  t.notMatch((await run('service update -d --label-add a=b st_web')).stderr, 'label');
});

test('a mistyped or misplaced key of weft gets the nearest key and its place', async (t) => {
  const { run } = await startRealManager(t);
  for (const [stack, expected] of [
    [service('x-weft-balancing: client'), 'x-weft-balance, in a service'],
    [service('x-weft-adress: 192.0.2.1'), 'x-weft-address, in a service'],
    [service('x-weft-from: 10.0.0.0/8'), 'x-weft-from, in an entry of ports'],
    [service('deploy: {x-weft-deny-from: a}'), 'x-weft-deny-from, in a service'],
    [service('x-weft-allow: a'), 'x-weft-allow-from, in a service'],
    [service('ports: [{target: 80, x-weft-allow-from: a}]'), 'x-weft-from or x-weft-on'],
    [service('x-weft-colour: red'), 'one of x-weft-runtime, x-weft-allow-from, '],
    [network('x-weft-deny-by-default: true'), 'weft.deny-by-default in driver_opts'],
  ] as const) {
    t.match(await run(DEPLOY, stack), { code: 1, stderr: `here: expected ${expected}` }, stack);
  }
});

test("an unknown but empty JSON field is accepted in Docker API objects and rejected in weft's own API objects", async (t) => {
  const { lab, run } = await startRealManager(t);
  const request = { Name: 'n', Later: false, IPAM: { Options: {} }, Options: { encrypted: '' } };
  t.equal((await lab.post('/networks/create', request)).status, 201);
  const option = 'com.docker.network.endpoint.ifname';
  t.match(await run(`${CREATE} --network name=n,driver-opt=${option}=e a`), {
    code: 0,
    stderr: `${option} of a network attachment has no effect`,
  });
  t.same(parseValue(initSchema, { Later: '' }), {});
  t.throws(() => parseValue(initSchema, { Gossip: { Rotation: 0 } }), /Gossip.Rotation is not/);
  t.throws(() => parseValue(backupSchema, { Path: '/b', Plain: false }), /Plain is not/);
});

test('stored objects with unknown labels and options still load and can be updated', async (t) => {
  const { lab, run, must } = await startRealManager(t);
  const option = 'com.docker.network.endpoint.ifname';
  await must('network create --label own.x n');
  await must('node update --label-add own.x alpha');
  await must(
    `${CREATE} -l own.x --container-label own.x --cap-drop KILL --network name=n,driver-opt=${option}=e a`,
  );
  lab.stop();
  const puts = (await lab.store.list('')).entries.map(({ key, value }) => {
    const text = JSON.stringify(value)
      .replaceAll('own.x', 'weft.x')
      .replaceAll('CAP_KILL', 'CAP_KIL')
      .replaceAll(option, 'odd');
    return { kind: 'put', key, value: JSON.parse(text) } as const;
  });
  await lab.store.transact([], puts);
  await lab.restartManager();
  await must('node update --availability pause alpha');
  await must('service scale -d new=2');
  await must('service update -d --label-rm weft.x new');
  await must('service rollback -d new');
  for (const line of ['network inspect n', 'node inspect alpha', 'service inspect new']) {
    t.match((await run(line)).stdout, '"weft.x"');
  }
});
