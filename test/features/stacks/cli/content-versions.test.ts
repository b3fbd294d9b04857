// Tests changed secrets and configs of a stack, and `--dry-run`, against a real manager.
import { type Test, test } from 'tap';
import { lines, weft } from '../../../cli/fake-agent.ts';
import { startRealManager } from '../../../cli/real-manager.ts';
import type { Answer } from '../../../support/manager/manager-lab.ts';

async function start(t: Test) {
  const manager = await startRealManager(t);
  const { lab, socket } = manager;
  const deploy = async (data: string, { flags = [] as string[], stack = 'st', file = {} } = {}) => {
    const compose = {
      'x-weft-runtime': 'process',
      services: { web: { command: 'serve', secrets: ['pw'], configs: ['conf'] } },
      secrets: { pw: { file: 'data' } },
      configs: { conf: { file: 'data' } },
      ...file,
    };
    const result = await weft(undefined, ['stack', 'deploy', '-d', '-c', '-', ...flags, stack], {
      env: { WEFT_HOST: `unix://${socket}` },
      files: { '-': JSON.stringify(compose), '/home/user/data': data },
    });
    t.equal(result.code, 0, `deploys ${data}`, result);
    await lab.time.advance(10_000);
    return result;
  };
  const all = async (table: string): Promise<Answer['body'][]> => (await lab.get(`/${table}`)).body;
  const names = async (table = 'secrets') => (await all(table)).map(({ Spec }) => Spec.Name).sort();
  const state = () => Promise.all(['secrets', 'configs', 'services', 'networks'].map(all));
  const used = async (service = 'st_web'): Promise<string> => {
    const { Spec } = (await lab.get(`/services/${service}`)).body;
    const [{ SecretName, File }] = Spec.TaskTemplate.ContainerSpec.Secrets;
    return `${SecretName} at ${File.Name}`;
  };
  const remove = (stack: string) =>
    weft(undefined, ['-H', `unix://${socket}`, 'stack', 'rm', stack], { clock: lab.time });
  return { ...manager, deploy, remove, all, names, state, used };
}

test('changed data becomes a version, and the previous version stays for a rollback', async (t) => {
  const { deploy, all, names, state, used, must, remove } = await start(t);
  await deploy('one');
  t.match((await deploy('two')).stdout, 'Creating secret st_pw-2\nCreating config st_conf-2\n');
  t.equal(await used(), 'st_pw-2 at pw');
  const before = await state();
  t.match((await deploy('two')).stdout, /^Service st_web is up to date .*\n$/);
  t.strictSame(await state(), before, 'unchanged data changes no object');
  t.match((await deploy('three')).stdout, /Removing secret st_pw\nRemoving config st_conf\n$/);
  t.same(await names(), ['st_pw-2', 'st_pw-3']);
  t.same(await names('configs'), ['st_conf-2', 'st_conf-3']);
  for (const { Spec } of await all('secrets')) {
    t.strictSame(Spec.Labels, { 'com.docker.stack.namespace': 'st', 'weft.version-of': 'st_pw' });
  }
  await must('service rollback -d st_web');
  t.equal(await used(), 'st_pw-2 at pw');
  t.notMatch((await deploy('three')).stdout, /Creating|Removing/);
  t.notMatch((await deploy('two')).stdout, /Creating|Removing/, 'old data reuses its version');
  t.equal(await used(), 'st_pw-2 at pw');
  await deploy('one');
  t.same(await names(), ['st_pw-2', 'st_pw-4']);
  await remove('st');
  t.same([await names(), await names('configs')], [[], []]);
});

test('a version stays while a canary needs the old tasks', async (t) => {
  const { deploy, names } = await start(t);
  const file = { services: { web: { command: 'serve', secrets: ['pw'], 'x-weft-canary': '10%' } } };
  for (const data of ['one', 'two', 'three', 'four']) await deploy(data, { file });
  t.same(await names(), ['st_pw', 'st_pw-3', 'st_pw-4']);
});

test('a shared object stays as it is for other stacks', async (t) => {
  const { deploy, names, used, remove } = await start(t);
  const file = { secrets: { pw: { file: 'data', name: 'shared' } } };
  await deploy('one', { file });
  await deploy('one', { file, stack: 'other' });
  t.match((await deploy('two', { file })).stderr, /becomes shared-2, .* old data: other_web/);
  t.same([await used(), await used('other_web')], ['shared-2 at pw', 'shared at pw']);
  for (const data of ['two', 'three', 'four']) await deploy(data, { file, stack: 'other' });
  t.same(await names(), ['shared', 'shared-2', 'shared-4', 'shared-5']);
  await remove('other');
  t.same(await names(), ['shared-2']);
});

test("a version takes no other object's name, and fits the limit of a name", async (t) => {
  const { deploy, names, must } = await start(t);
  await must('secret create st_pw-2 -');
  const name = 'n'.repeat(64);
  const secrets = { pw: { file: 'data' }, 'pw-3': { file: 'data' }, long: { file: 'data', name } };
  const file = { secrets };
  await deploy('one', { file });
  await deploy('two', { file });
  t.same(await names(), [`${name.slice(2)}-2`, name, 'st_pw', 'st_pw-2', 'st_pw-3-2', 'st_pw-4']);
});

test('--dry-run prints the changes, makes none, and shows no data or variable', async (t) => {
  const { deploy, state, run } = await start(t);
  const flags = ['--dry-run', '--prune'];
  const web = { command: 'serve', secrets: ['pw'], environment: { A: 'hunter1', B: 'hunter1' } };
  const file = { services: { web, old: { command: 'serve' } }, configs: {} };
  const empty = await state();
  t.match((await deploy('one', { flags, file })).stdout, /^Would create network st_default\n/);
  t.strictSame(await state(), empty);
  await deploy('one', { file });
  await deploy('two', { file });
  t.match((await deploy('two', { flags, file })).stdout, /up to date\nNothing would change\n$/);
  const before = await state();
  const environment = { A: 'hunter2', C: 'hunter2' };
  const services = { web: { ...web, environment, deploy: { replicas: 2 } }, new: { command: 'x' } };
  const { stdout, stderr } = await deploy('hunter2', { flags, file: { ...file, services } });
  t.equal(
    stdout + stderr,
    lines(
      'Would remove service st_old',
      'Would create secret st_pw-3',
      'Would update service st_web',
      '  Env.A: changed',
      '  Env.B: removed',
      '  Env.C: added',
      '  Mode.Replicated.Replicas: 1 -> 2',
      '  Secrets.pw.Name: st_pw-2 -> st_pw-3',
      'Would create service st_new',
      'Would remove secret st_pw',
      'Dry run: nothing was changed',
    ),
  );
  t.strictSame(await state(), before);
  const wrong = 'services: {web: {image: x, deploy: {mode: global}}}';
  t.match(await run('stack deploy --dry-run -c stack.yml st', wrong), { code: 1, stdout: /^$/ });
});
