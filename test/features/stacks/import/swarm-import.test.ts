// Tests the conversion of Swarms that test/support/recordings/record-swarm.ts recorded from real engines.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { planStack, type StackPlan } from '../../../../src/features/stacks/compose/stack-plan.ts';
import {
  importSwarm,
  type SwarmImport,
} from '../../../../src/features/stacks/import/swarm-import.ts';
import {
  type SwarmState,
  swarmStateSchema,
} from '../../../../src/features/stacks/import/swarm-objects.ts';
import { type Config, DIRECTORY, readFiles } from '../compose/files.ts';

/** Returns a recorded Swarm, which a test may modify. */
function recorded(major = '20'): Config {
  return JSON.parse(readFileSync(new URL(`recorded/${major}.json`, import.meta.url), 'utf8'));
}

function specOf(swarm: Config, name: string): Config {
  return swarm.services.find(({ Spec }: Config) => Spec.Name === name).Spec;
}

function importOf(swarm: SwarmState, only?: string): Promise<SwarmImport> {
  const state = swarmStateSchema.parse(swarm);
  const services = state.services.filter(({ Spec }) => only === undefined || Spec.Name === only);
  return importSwarm(state, { services, defaultStack: 'standalone' });
}

async function planOf({ files }: SwarmImport, stack: string, standby = false): Promise<StackPlan> {
  const names = [`${stack}.yaml`, ...(standby ? [`${stack}.standby.yaml`] : [])];
  const paths = names.map((name) => `${DIRECTORY}/${name}`);
  const environment = { HOME: '/of/the/operator', word: 'x' };
  return planStack(stack, await readFiles(Object.fromEntries(files), { paths, environment }));
}

function plannedSpec({ services }: StackPlan, name: string): Config {
  return services.find(({ spec }) => spec.Name === name)?.spec;
}

function stepsOf({ files }: SwarmImport): string {
  return new TextDecoder().decode(files.get('steps.txt'));
}

/** Removes the values that the API treats as omitted, and sorts the lists of objects. */
function normalized(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value || undefined;
  if (Array.isArray(value)) {
    if (typeof value[0] !== 'object') return value.length === 0 ? undefined : value;
    return value.map((item) => JSON.stringify(normalized(item))).sort();
  }
  const entries = Object.entries(value)
    .map(([key, inner]) => [key, inner === '' ? '' : normalized(inner)] as const)
    .filter(([, inner]) => inner !== undefined)
    .sort(([a], [b]) => a.localeCompare(b));
  return entries.length === 0 ? undefined : Object.fromEntries(entries);
}

for (const major of ['20', '28']) {
  test(`the stack file of engine ${major} yields the specs of the Swarm`, async (t) => {
    const swarm = recorded(major);
    const imported = await importOf(swarm);
    const plan = await planOf(imported, 'shop');
    t.same(plan.warnings, []);
    for (const name of ['shop_web', 'shop_agent']) {
      const expected = specOf(recorded(major), name);
      const { TaskTemplate: task } = expected;
      const { Secrets = [], Configs = [], Mounts = [] } = task.ContainerSpec;
      // A plan refers to objects by name, and omits two defaults.
      for (const one of task.Networks) {
        one.Target = swarm.networks.find(({ Id }: Config) => Id === one.Target).Name;
      }
      for (const one of Secrets) one.SecretID = undefined;
      for (const one of Configs) one.ConfigID = undefined;
      task.Runtime = undefined;
      task.ContainerSpec.Isolation = undefined;
      // The file keeps the port that Swarm allocated, and labels all volumes as the stack's.
      for (const one of expected.EndpointSpec.Ports ?? []) one.PublishedPort ??= 30_000;
      for (const one of Mounts.filter(({ Source }: Config) => Source === 'legacy')) {
        one.VolumeOptions = { Labels: { 'com.docker.stack.namespace': 'shop' } };
      }
      t.strictSame(normalized(plannedSpec(plan, name)), normalized(expected), name);
    }
    t.match(plan.configs, [{ Name: 'shop_site' }]);
    t.same([...(plan.configs[0]?.Data ?? [])], [0x24, 0x00, 0xff, 0x0a]);
    t.match(plan.networks, [
      { Name: 'shop_default', Options: { encrypted: '' }, Labels: { tier: 'front' } },
    ]);
    t.same(
      imported.notes.filter((note) => /not converted|becomes \d|cannot|not compared/.test(note)),
      [
        'service seed: Mode.ReplicatedJob.MaxConcurrent 2 becomes 4',
        'network shared: Options.com.docker.network.driver.mtu "1400" is not converted',
      ],
    );
  });
}

test('services outside stacks keep their names, and jobs do not run again', async (t) => {
  const imported = await importOf(recorded());
  const plan = await planOf(imported, 'standalone', true);
  t.same(
    plan.services.map(({ spec }) => spec.Name),
    ['standalone_db', 'standalone_probe'],
  );
  const db = plannedSpec(plan, 'standalone_db');
  t.same(db.TaskTemplate.Networks, [{ Target: 'shared', Aliases: ['db'] }]);
  t.same(db.TaskTemplate.Placement.Constraints, ['node.role==worker', 'node.hostname==host1']);
  t.match(db.Labels, { 'weft.migration': 'standby', 'weft.migration.from': 'db' });
  t.equal(db.Mode.Replicated.Replicas, 0);
  t.match(plannedSpec(plan, 'standalone_probe').TaskTemplate.Networks, [{ Target: 'host' }]);
});

test('two services with the same short name both keep their DNS names', async (t) => {
  const swarm = recorded();
  Object.assign(specOf(swarm, 'db'), { Name: 'web', Labels: specOf(swarm, 'shop_web').Labels });
  const plan = await planOf(await importOf(swarm), 'shop');
  t.same(plannedSpec(plan, 'shop_web-2').TaskTemplate.Networks[0].Aliases, ['web', 'web-2']);
  t.equal(plannedSpec(plan, 'shop_web').TaskTemplate.ContainerSpec.Image, 'example/web:1');
});

test('the steps create what no stack owns, and stop a writer before its successor starts', async (t) => {
  const commands = stepsOf(await importOf(recorded()))
    .split('\n')
    .flatMap((line) => (line.startsWith('    ') ? [line.trim()] : []));
  t.same(commands.slice(0, 4), [
    'weft node update --label-add zone=a host1',
    'weft secret create shop_password secrets/shop_password',
    'weft config create --label owner=ops common configs/common',
    'weft network create --attachable shared',
  ]);
  const verbs = (name: RegExp) => commands.filter((c) => name.test(c)).map((c) => c.split(' ')[2]);
  t.same(verbs(/[ _]db\b/), ['scale', 'update', 'rm']);
  t.same(verbs(/shop_web/), ['rm', 'update', 'scale']);
  t.equal(commands.at(-1), 'docker swarm leave --force');
});

test('a partial import names the neighbors that stay, and does not leave the Swarm', async (t) => {
  const imported = await importOf(recorded(), 'db');
  t.same([...imported.files.keys()], ['standalone.yaml', 'standalone.standby.yaml', 'steps.txt']);
  t.match(imported.notes.at(-1), 'service shop_web: is not imported');
  t.notMatch(stepsOf(imported), /swarm leave|secret create/);
});

test('every field that the stack file lacks is listed, even an unknown field', async (t) => {
  const swarm = recorded();
  const { TaskTemplate: task } = specOf(swarm, 'db');
  Object.assign(task, { Future: { Empty: '', Size: 3 }, Resources: { SwapBytes: 0 } });
  Object.assign(task.ContainerSpec, {
    Env: ['A=1', 'UNSET'],
    Privileges: { NoNewPrivileges: true, CredentialSpec: null },
    Mounts: [{ Type: 'cluster', Source: 'csi', Target: '/csi' }],
  });
  swarm.secrets[0].Spec.Driver = { Name: 'vault' };
  swarm.networks.find(({ Name }: Config) => Name === 'shop_default').Future = 1;
  specOf(swarm, 'seed').TaskTemplate = { Runtime: 'plugin', PluginSpec: {} };
  specOf(swarm, 'shop_agent').EndpointSpec = { Ports: [{ Protocol: 'sctp', TargetPort: 9 }] };
  const imported = await importOf(swarm);
  for (const note of [
    'service db: TaskTemplate.Future.Size 3 is not converted',
    'service db: TaskTemplate.Resources.SwapBytes 0 is not converted',
    'service db: TaskTemplate.ContainerSpec.Env[1] "UNSET" is not converted',
    'service db: TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges true is not converted',
    'service db: TaskTemplate.ContainerSpec.Mounts[0] {"Type":"cluster","Source":"csi"',
    'service seed: is not converted',
    'service shop_agent: cannot be deployed: services.agent.ports[0].protocol',
    'secret shop_password: Driver.Name "vault" is not converted',
    'network shop_default: Future 1 is not converted',
  ]) {
    t.match(stepsOf(imported), `\n- ${note}`);
  }
});

test('a service with a local volume stays on the host of its data', async (t) => {
  const swarm = recorded();
  const { ID } = swarm.services.find(({ Spec }: Config) => Spec.Name === 'shop_web');
  swarm.nodes.push({ ID: 'n2', Spec: {}, Description: { Hostname: 'host2' } });
  swarm.tasks = [{ ServiceID: ID, NodeID: 'n2', DesiredState: 'running' }];
  const { TaskTemplate } = plannedSpec(await planOf(await importOf(swarm), 'shop'), 'shop_web');
  t.same(TaskTemplate.Placement.Constraints, ['node.role == manager', 'node.hostname==host2']);
  swarm.tasks.push({ ServiceID: ID, NodeID: swarm.nodes[0].ID, DesiredState: 'running' });
  t.match(stepsOf(await importOf(swarm)), 'volume shop_data, legacy is on host1, host2');
});

test('names and labels stay text in paths and commands', async (t) => {
  const swarm = recorded();
  const label = "it's $(id)\n\u001b\\";
  swarm.nodes[0].Spec.Labels = { a: label, b: "it's `id`" };
  specOf(swarm, 'db').Labels = { 'com.docker.stack.namespace': '../up' };
  swarm.configs.push({ ID: 'c1', Spec: { Name: '../../up', Data: 'eA==' } });
  const imported = await importOf(swarm);
  t.notMatch([...imported.files.keys()].join(), '..');
  const command = /^ {4}weft node update.*$/m.exec(stepsOf(imported))?.[0];
  const words = execFileSync('bash', ['-c', `weft() { printf '%s|' "$@"; }; ${command}`]);
  t.equal(String(words), `node|update|--label-add|a=${label}|--label-add|b=it's \`id\`|host1|`);
});
