// Deploys each Compose file of `cases` to a real manager, and compares with `cases/expected.yml`.
import { join } from 'node:path';
import { test } from 'tap';
import { parse } from 'yaml';
import type { Answer, ManagerLab } from '../../../support/manager/manager-lab.ts';
import { deploy, readFolder, startStackCluster } from './stack-cluster.ts';

interface Case {
  readonly files?: readonly string[];
  readonly privileged?: boolean;
  readonly errors?: readonly string[];
  readonly warnings?: readonly string[];
  readonly stored?: Readonly<Record<string, unknown>>;
}

const FOLDER = readFolder(join(import.meta.dirname, 'cases'));
const FILES = Object.fromEntries([...FOLDER].map(([path, bytes]) => [`/home/user/${path}`, bytes]));
const CASES: Record<string, Case> = parse(new TextDecoder().decode(FOLDER.get('expected.yml')));
/** Parts of the passwords in the env files, which no message may show. */
const PASSWORDS = /t0p|\becret|saltedhash|hunter2/;

/** Returns the first stored object of each kind, and the names of the service's networks. */
async function storedObjects(lab: ManagerLab): Promise<Answer['body']> {
  const specOf = async (kind: string) => (await lab.get(`/${kind}s`)).body[0]?.Spec;
  const service = await specOf('service');
  const task = service?.TaskTemplate;
  const attached = [];
  for (const { Target } of task?.Networks ?? []) {
    attached.push((await lab.get(`/networks/${Target}?scope=swarm`)).body.Name);
  }
  const networks: { Name: string }[] = (await lab.get('/networks')).body;
  return {
    service,
    task,
    container: task?.ContainerSpec,
    attached,
    network: networks.find(({ Name }) => Name.startsWith('st_')),
    secret: await specOf('secret'),
    config: await specOf('config'),
  };
}

function valueAt(objects: Answer['body'], path: string): unknown {
  const value = path.split('.').reduce((inner, key) => inner?.[key], objects);
  return value === undefined || value?.length === 0 ? null : value;
}

for (const [name, expected] of Object.entries(CASES)) {
  const { files = [`${name}.yaml`], errors = [], warnings = [], stored = {} } = expected;
  test(`\`stack deploy\` ${errors.length > 0 ? 'refuses' : 'accepts'} the case ${name}`, async (t) => {
    const manager = await startStackCluster(t);
    if (expected.privileged) await manager.must('update --privileged-services on');
    const { code, stdout, stderr } = await deploy(manager, files, FILES);
    const starts = [
      ...warnings.map((text) => `Warning: ${text}`),
      ...errors.map((text) => `weft: ${text}`),
    ];
    const lines = stderr.split('\n').filter((line) => line !== '');
    t.strictSame(
      lines.map((line, index) => (line.startsWith(starts[index] ?? '\n') ? starts[index] : line)),
      starts,
    );
    t.notMatch(stderr, PASSWORDS);
    const objects = await storedObjects(manager.lab);
    if (errors.length > 0) {
      const { service, network, secret, config } = objects;
      t.strictSame([code, stdout, service ?? network ?? secret ?? config], [1, '', undefined]);
      return;
    }
    t.strictSame([code, objects.service?.Name], [0, 'st_shop']);
    for (const [path, value] of Object.entries(stored)) {
      t.strictSame(valueAt(objects, path), value, path);
    }
    t.match((await deploy(manager, files, FILES)).stdout, /^Service st_shop is up to date/);
  });
}

test('every Compose file of the folder belongs to a case', (t) => {
  const used = Object.entries(CASES).flatMap(([name, { files }]) => files ?? [`${name}.yaml`]);
  const present = [...FOLDER.keys()].filter((path) => path.endsWith('.yaml'));
  t.strictSame([...new Set(used)].sort(), present.sort());
  t.end();
});
