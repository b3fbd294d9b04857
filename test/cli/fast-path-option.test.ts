// Tests of the network option `fast-path`, from the command line to the data plane's command.
import { type Test, test } from 'tap';
import { conflictOf } from '../../src/features/containers/driver/requested-network.ts';
import { DefinitionReader } from '../../src/node/forwarding/table-definitions.ts';
import { FakeAgent } from '../support/manager/manager-agent.ts';
import { startRealManager } from './real-manager.ts';

const DEPLOY = 'stack deploy -d -c stack.yml st';
const DRIVER_DEFAULTS = { ipv6: false, internal: false };

const stackWith = (value: string): string =>
  `services: {web: {image: a}}\nnetworks: {default: {driver_opts: {fast-path: ${value}}}}`;

async function start(t: Test) {
  const manager = await startRealManager(t);
  const agent = await FakeAgent.join(manager.lab, 'beta');
  const assigned = async () => {
    await manager.lab.time.advance(100);
    return agent.assignments?.networks ?? [];
  };
  const askAsDriver = async (name: string, options: object) => {
    const create = { ...DRIVER_DEFAULTS, options, labels: {} };
    const response = await agent.request('POST', '/weft/v1/networks', { name, create });
    return { status: response.status, body: await response.json() };
  };
  return { ...manager, assigned, askAsDriver };
}

test('fast-path=off reaches the data plane from the CLI, a stack and the network driver', async (t) => {
  const { lab, run, must, assigned, askAsDriver } = await start(t);
  t.match(await run('network create --opt fast-path=off cli'), { code: 0, stderr: /^$/ });
  await must('network create --opt fast-path=auto auto');
  await must('network create plain');
  await must(DEPLOY, stackWith('off'));
  await askAsDriver('driver', { 'fast-path': 'off' });
  t.match((await lab.get('/networks/cli')).body.Options, { 'fast-path': 'off' });

  const networks = await assigned();
  const commands = new DefinitionReader().read({ networks, services: [], taskPorts: [] }).networks;
  t.strictSame(
    Object.fromEntries(networks.map(({ id, name }) => [name, commands.get(id)?.fastPath])),
    {
      ingress: undefined,
      cli: false,
      auto: undefined,
      plain: undefined,
      st_default: false,
      driver: false,
    },
  );
});

test('an invalid value of fast-path creates no network', async (t) => {
  const { run, assigned, askAsDriver } = await start(t);
  const stderr = /fast-path.*expected "auto" or "off"/;
  t.match(await run('network create --opt fast-path=on n'), { code: 1, stderr });
  t.match(await run('network create --opt fast-path n'), { code: 1, stderr });
  t.match(await run(DEPLOY, stackWith('"false"')), { code: 1, stderr });
  t.match(await askAsDriver('n', { 'fast-path': 'no' }), {
    status: 400,
    body: { message: stderr },
  });
  t.same(
    (await assigned()).map(({ name }) => name),
    ['ingress'],
  );
});

test('fast-path=auto on an encrypted network gets a warning', async (t) => {
  const { run } = await start(t);
  t.match(await run('network create --opt encrypted --opt fast-path=auto n'), {
    code: 0,
    stderr: 'option fast-path has no effect: an encrypted network takes the userspace path',
  });
});

test('a Docker network cannot join a cluster network with another value of fast-path', async (t) => {
  const { assigned, askAsDriver } = await start(t);
  await askAsDriver('fast', {});
  await askAsDriver('slow', { 'fast-path': 'off' });
  const networks = new Map((await assigned()).map((network) => [network.name, network]));
  for (const [name, options, fits] of [
    ['fast', { 'fast-path': 'auto' }, true],
    ['fast', { 'fast-path': 'off' }, false],
    ['slow', {}, true],
    ['slow', { 'fast-path': 'off' }, true],
    ['slow', { 'fast-path': 'auto' }, false],
  ] as const) {
    const label = `${name} ${JSON.stringify(options)}`;
    const refusal = { body: { message: /fast-path \w+ was given, expected / } };
    t.match(await askAsDriver(name, options), fits ? { status: 200 } : refusal, label);
    const conflict = conflictOf({ ...DRIVER_DEFAULTS, options }, networks.get(name)!);
    t.match(conflict ?? 'none', fits ? /^none$/ : /of the cluster has fast-path=/, label);
  }
});
