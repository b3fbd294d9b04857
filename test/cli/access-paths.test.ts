// Sends the same protective settings through every path on which weft reads them.

import { type Test, test } from 'tap';
import { planAttachments } from '../../src/features/cni/calls/attachment-plan.ts';
import { CniError } from '../../src/features/cni/calls/cni-error.ts';
import { readPluginConfig } from '../../src/features/cni/calls/plugin-config.ts';
import { labelWarnings } from '../../src/features/cni/calls/workload-labels.ts';
import { attachSchema } from '../../src/features/cni/node/attachment-api.ts';
import { placeContainer } from '../../src/features/containers/driver/label-placement.ts';
import { recordKey } from '../../src/manager/state/record-keys.ts';
import { accessLabelsOf } from '../../src/protocol/options/access-labels.ts';
import type { ServiceAssignment } from '../../src/protocol/session-protocol.ts';
import { callWith } from '../features/cni/calls/calls.ts';
import { engineContainer } from '../support/docker/engine-container.ts';
import { type RealManager, startRealManager } from './real-manager.ts';

const ALLOW = 'weft.allow-from';
const DENY = 'weft.deny-from';
const PUBLISH = 'weft.publish';

/** Access labels that a path puts into effect, or undefined after a refusal, and all messages. */
interface Outcome {
  readonly access?: Readonly<Record<string, string>> | undefined;
  readonly message: string;
}

/** Way to give a setting to a service that publishes `9000:80`. Undefined if it has no such form. */
type Path = (name: string, value: string) => Promise<Outcome> | Outcome | undefined;

/** Setting with its result on every path. */
interface Row {
  readonly name: string;
  readonly value: string;
  /** Text of the refusal or warning. Absent if every path accepts the setting. */
  readonly message?: string | RegExp;
  /** Value that is in effect. A path may refuse instead if the row has a message. */
  readonly stored?: string;
}

const ROWS: readonly Row[] = [
  ...[
    'outside:443,outside:80',
    'outside:443,any:80',
    'any:80,outside:443',
    '10.8.0.0/16,hosts:ping',
    'none',
  ].map((value) => ({ name: ALLOW, value, stored: value })),
  ...['outside:80-9000', 'web:9000', 'service:Outside', '0.0.0.0/0,::/0'].map((value) => ({
    name: DENY,
    value,
    stored: value,
  })),
  { name: PUBLISH, value: '9000/tcp,from=10.0.0.0/8', stored: '9000/tcp,from=10.0.0.0/8' },

  { name: ALLOW, value: 'web:443,80', message: /web:443,web:80 for .*, or any:80 for every/ },
  { name: DENY, value: 'web:22,23', message: /web:22,web:23 for .*, or any:23 for every/ },
  { name: ALLOW, value: 'web:443,db,53/udp', message: /expected db:53\/udp .* any:53\/udp/ },
  { name: ALLOW, value: 'web,80', message: /expected web:80 for .*, or any:80 for every/ },
  { name: DENY, value: 'outside:9000', message: /published port, .* outside:80/ },
  { name: DENY, value: '8999-9001/tcp', message: /published port, .* any:80\/tcp/ },
  { name: DENY, value: 'Outside:80', message: 'outside:80, or service:Outside:80' },
  { name: DENY, value: '0.0.0.0', message: 'outside for all addresses' },
  { name: ALLOW, value: '[fd00::/64]:1,2-3', message: /,\[fd00::\/64\]:2-3 .* any:2-3/ },
  { name: 'weft.trial.allow-from', value: 'web:443,80', message: 'web:443,web:80' },
  { name: ALLOW, value: ':80', message: 'a source before the colon, or any:80' },
  { name: ALLOW, value: 'none,web', message: '"none" alone' },
  { name: PUBLISH, value: '9000/tcp,from=10.0.0.0/8,from=any', message: '"any" alone' },
  { name: PUBLISH, value: '9000/tcp,on=eth1,on=0.0.0.0', message: '"any" alone' },
  { name: PUBLISH, value: '9000/tcp,from=', message: 'expected an address' },

  { name: ALLOW, value: '', message: 'is empty', stored: 'none' },
  { name: DENY, value: '', message: 'is empty', stored: '' },
  { name: PUBLISH, value: '', message: 'is empty' },

  ...[
    'weft.allow_from',
    'weft-allow-from',
    'weft_allow_from',
    'WEFT.ALLOW-FROM',
    'weft.allowFrom',
    'weft.alow-from',
    'weft.allow',
    'wetf.allow-from',
    'x-allow-from',
    'x-wetf-allow-from',
    'x-weft-allow-form',
  ].map((name) => ({ name, value: 'web', message: /(mean|expected) (weft\.|x-weft-)allow-from/ })),
  { name: 'weft.denyfrom', value: 'web', message: /(weft\.|x-weft-)deny-from/ },
  {
    name: 'weft.publsh',
    value: '9000/tcp,from=10.0.0.0/8',
    message: /weft\.publish|x-weft-runtime/,
  },
  {
    name: 'wetf.publish',
    value: '9000/tcp,from=10.0.0.0/8',
    message: /weft\.publish|x-weft-runtime/,
  },
  { name: 'x-weft-from', value: '10.0.0.0/8', message: /weft\.publish|in an entry of ports/ },
  { name: 'weft.deny-by-default', value: 'true', message: /option|driver_opts|expected one of/ },
];

/** Returns the fields of `--publish` that a value of `weft.publish` has. */
function fieldsOf(value: string): string[] {
  return value.split(',').slice(1);
}

function managerPaths({ lab, run }: RealManager): Record<string, Path> {
  const outcome = async (line: string, stack?: string): Promise<Outcome> => {
    const { code, stderr: message } = await run(line, stack);
    const { status, body } = await lab.get('/services/st_db');
    if (status === 200) await run('service rm st_db');
    if (code !== 0 && status === 200) throw new Error(`${line} failed, but created the service`);
    return { access: code === 0 ? accessLabelsOf(body.Spec.Labels) : undefined, message };
  };
  const create = (flags: string) =>
    outcome(`service create -d --runtime process --name st_db ${flags} x`);
  const deploy = (fields: object) => {
    const db = { command: 'x', 'x-weft-runtime': 'process', ports: ['9000:80'], ...fields };
    return outcome('stack deploy -d -c stack.yml st', JSON.stringify({ services: { db } }));
  };
  const flags = (name: string, values: readonly string[]) => {
    const [, trial, list] = /^weft\.(trial\.)?(allow-from|deny-from)$/.exec(name) ?? [];
    const words = [...(trial ? ['--trial'] : []), ...values.map((one) => `--${list}=${one}`)];
    return list === undefined ? undefined : create(`-p 9000:80 ${words.join(' ')}`);
  };
  const keyOf = (name: string) =>
    name.startsWith('x-') ? name : `x-${name.replace(/^weft-/, 'weft_').replaceAll('.', '-')}`;
  return {
    flag: (name, value) =>
      name === PUBLISH && value !== ''
        ? create(`-p 9000:80,${fieldsOf(value)}`)
        : flags(name, [value]),
    'repeated flag': (name, value) => flags(name, value.split(',')),
    label: (name, value) => create(`-p 9000:80 --label ${name}=${value}`),
    'deploy.labels': (name, value) => deploy({ deploy: { labels: { [name]: value } } }),
    'Compose key': (name, value) =>
      name === PUBLISH ? undefined : deploy({ [keyOf(name)]: value }),
    'Compose list': (name, value) => {
      if (name !== PUBLISH) return deploy({ [keyOf(name)]: value.split(',') });
      const pairs = fieldsOf(value).map((field) => field.split('='));
      const key = `x-weft-${pairs[0]?.[0] ?? 'from'}`;
      return deploy({ ports: [{ published: 9000, target: 80, [key]: pairs.map(([, v]) => v) }] });
    },
  };
}

const MEMBER = { 'weft.service': 'db', 'weft.network': 'app', 'weft.port': '9000:80' };

function discover(labels: Record<string, string>, services: ServiceAssignment[] = []): Outcome {
  const placed = placeContainer(
    { container: engineContainer({ labels }), isLeaving: false },
    { services, networks: [], clusterNetworkOf: () => undefined },
  );
  if (placed === undefined) throw new Error('the agent ignores the container');
  if (placed.kind === 'refused') return { message: placed.reason };
  return { access: placed.report.access ?? {}, message: '' };
}

/** Passes CNI arguments through the plugin and the agent's schema. */
function attach(labels: Record<string, string>): Outcome {
  const CNI_ARGS = Object.entries(labels)
    .map((pair) => pair.join('='))
    .join(';');
  const call = callWith({}, { CNI_ARGS });
  try {
    const [request] = planAttachments(call, readPluginConfig(call.config));
    const { data, error } = attachSchema.safeParse(request);
    return { access: data && accessLabelsOf(data.labels), message: `${error?.issues[0]?.message}` };
  } catch (error) {
    if (!(error instanceof CniError)) throw error;
    return { message: error.message };
  }
}

function check(t: Test, { name, value, message, stored }: Row, path: string, got: Outcome): void {
  const title = `${path}: ${name}=${value}`;
  if (message !== undefined) t.match(got.message, message, title);
  if (message !== undefined && got.access === undefined) return;
  t.strictSame(got.access, stored === undefined ? undefined : { [name]: stored }, title);
}

test('every path reads a protective setting alike, and an ambiguous one opens nothing', async (t) => {
  const paths: Record<string, Path> = {
    ...managerPaths(await startRealManager(t)),
    'discovered container': (name, value) => discover({ ...MEMBER, [name]: value }),
    'CNI argument': (name, value) => attach({ ...MEMBER, [name]: value }),
  };
  for (const row of ROWS) {
    for (const [path, give] of Object.entries(paths)) {
      const got = await give(row.name, row.value);
      if (got !== undefined) check(t, row, path, got);
    }
  }
});

test("a label without a prefix is the user's own, and sets no rule", async (t) => {
  const paths = managerPaths(await startRealManager(t));
  for (const name of ['allow-from', 'deny_from', 'AllowFrom', 'deny-by-default']) {
    for (const path of ['label', 'deploy.labels']) {
      const got = await paths[path]?.(name, 'office');
      t.strictSame(got?.access, {}, `${path}: ${name}`);
      t.match(got?.message, `label ${name} has no effect on a service`);
    }
    for (const path of [discover, attach])
      t.strictSame(path({ ...MEMBER, [name]: 'a' }).access, {});
    const call = callWith({}, { CNI_ARGS: `team=a;${name}=office` });
    t.match(labelWarnings(call), { length: 1, 0: { message: `${name} has no effect` } });
  }
  t.match(await paths.label?.('allow-from', 'office'), { message: `did you mean ${ALLOW}?` });
});

test('a container with access labels, but without a service, is refused', (t) => {
  for (const path of [discover, attach]) {
    t.match(path({ 'weft.network': 'app', [ALLOW]: 'web' }).message, 'weft.service as well');
    t.match(path({ 'weft.network': 'app', 'weft.allow_from': 'web' }).message, `mean ${ALLOW}?`);
    t.strictSame(path({ ...MEMBER, 'example.com/allow-from': 'a', 'web.publish': 'b' }).access, {});
  }
  t.end();
});

test('no flag erases or overrides an access label of the same command', async (t) => {
  const { lab, run, must } = await startRealManager(t);
  const create = 'service create -d --runtime process';
  const label = `${PUBLISH}=80/tcp,from=192.0.2.0/24`;
  await must(`${create} --name db -p 81:81,on=lo -p 80:80 --label ${label} x`);
  const { Labels } = (await lab.get('/services/db')).body.Spec;
  t.equal(Labels[PUBLISH], '80/tcp,from=192.0.2.0/24 81/tcp,on=lo');
  await must(`${create} --name open x`);
  for (const [line, stderr] of [
    [`${create} -p 9003:80 --label ${label} x`, 'does not publish port 80/tcp'],
    [`${create} -p 9003:80 -p 82:82,on=lo --label ${label} x`, 'does not publish port 80/tcp'],
    [`${create} -p 9000:80/udp --label ${PUBLISH}=9000,on=lo x`, 'does not publish port 9000/tcp'],
    [`${create} -p 80:80,from=any --label ${label} x`, 'the flag for port 80/tcp contradicts it'],
    [`${create} -p 82:82,on=lo --label ${PUBLISH}=wrong x`, 'contradicts it'],
    [`${create} --allow-from web --label ${ALLOW}=other x`, 'contradicts it'],
    [`${create} --allow-from web --label weft.trial.allow-from=other x`, 'contradicts it'],
    [`${create} --label x-weft-allow-from=web x`, `expected ${ALLOW}`],
    [`service update -d --publish-add 9003:80 --label-add ${label} open`, 'does not publish port'],
    [`service update -d --allow-from-add db --label-add ${ALLOW}=a:1,2 open`, 'contradicts it'],
    ['service update -d --allow-from= open', 'the value is empty'],
    ['service update -d --allow-from-add= open', 'the value is empty'],
  ] as const) {
    t.match(await run(line), { code: 1, stderr }, line);
  }
});

test('an unset variable or a misplaced key in a Compose file does not pass in silence', async (t) => {
  const { run } = await startRealManager(t);
  const port = { published: 9000, target: 80 };
  for (const [fields, code, stderr] of [
    [{ ports: [':9000:80'] }, 1, 'the address is empty'],
    [{ ports: [{ ...port, host_ip: '' }] }, 1, 'the address is empty'],
    [{ ports: [{ ...port, 'x-from': '10.0.0.0/8' }] }, 1, 'expected x-weft-from'],
    [{ 'x-weft-deny-from': ['hosts', ''] }, 0, 'has an empty entry'],
    [{ environment: { 'x-weft-deny-from': 'outside' } }, 0, 'is a variable here'],
    [{ 'x-weft-deny-from': '0.0.0.0/0' }, 0, 'refuses no IPv6 client'],
  ] as const) {
    const db = { command: 'x', 'x-weft-runtime': 'process', ...fields };
    const file = JSON.stringify({ services: { db } });
    t.match(await run('stack deploy -d -c stack.yml st', file), { code, stderr }, file);
  }
});

test('a range with too many ports is refused before any request', async (t) => {
  const { run, must } = await startRealManager(t);
  const create = 'service create -d --runtime process --replicas 0';
  for (const [ports, stderr] of [
    ['1-65535:1-65535/udp', 'the range 1-65535 has 65535 ports: expected 1000 at most'],
    ['1000-2000:80', 'the range 1000-2000 has 1001 ports'],
    ['1-600:80 -p 601-1200:80', 'Cannot publish 1200 ports: expected 1000 at most'],
  ] as const) {
    t.match(await run(`${create} -p ${ports} x`), { code: 1, stderr }, ports);
  }
  await must(`${create} --name db -p 127.0.0.1:10001-11000:80 -p [::1]:10001-11000:80 x`);
  await must('service update -d --publish-rm 1-2000 db');
});

test('stored rules keep their meaning', async (t) => {
  const { lab, run, must } = await startRealManager(t);
  const labelOf = async () => (await lab.get('/services/db')).body.Spec.Labels[ALLOW];
  await must('service create -d --runtime process --name db --allow-from web x');
  for (const [text, extended] of [
    ['web:443,80', 'web:443,any:80,hosts'],
    ['web:443,any:80', 'web:443,any:80,hosts'],
    ['', 'hosts'],
  ] as const) {
    const key = recordKey('services', (await lab.get('/services/db')).body.ID);
    const record = (await lab.store.get(key))?.value as {
      spec: { Labels: Record<string, string> };
    };
    const spec = { ...record.spec, Labels: { ...record.spec.Labels, [ALLOW]: text } };
    await lab.store.transact([], [{ kind: 'put', key, value: { ...record, spec } }]);
    await lab.restartManager();
    await must('service update -d --replicas 2 --deny-from-add batch db');
    t.equal(await labelOf(), text);
    await must('service update -d --allow-from-add hosts db');
    t.equal(await labelOf(), extended);
    await must('service rollback -d db');
    t.equal(await labelOf(), text);
    const service = { name: 'db', vips: [], rules: { allowFrom: text } };
    const got = discover({ ...MEMBER, [ALLOW]: text }, [service as unknown as ServiceAssignment]);
    t.strictSame(got.access, { [ALLOW]: text }, "a container with the service's rules stays");
  }
  await must('service update -d --allow-from web db');
  t.match((await run(`service update -d --label-add ${ALLOW}= db`)).stderr, 'accepts no client');
  t.equal(await labelOf(), 'none');
});
