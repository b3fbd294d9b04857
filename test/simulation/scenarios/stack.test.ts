// biome-ignore-all lint/suspicious/noTemplateCurlyInString: Compose files use this syntax
// Tests the life cycle of a stack of process services on two hosts, from deployment to removal.
import { test } from 'tap';
import { outsideClient, publishedAt, rowsOf, runningTasks } from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import { IDLE } from '../sim-programs.ts';
import { withCluster } from '../simulate.ts';
import { VERSION_SERVER } from '../version-server.ts';

const FILE = '/stack/stack.yml';
const STACK = `
x-weft-runtime: process
services:
  web:
    command: [${VERSION_SERVER}, "80@100"]
    ports: ["\${PORT:-8080}:80"]
    deploy: {replicas: 2}
    build: .
  teller:
    command: ${IDLE}
    env_file: teller.env
    secrets: [pw]
    configs: [{source: conf, target: /etc/teller.conf}]
    stop_grace_period: 1s
secrets: {pw: {file: ./pw.txt}}
configs: {conf: {content: "for \${WHO}"}}
`;

function withFiles(script: (bed: SimBed) => Promise<void>): Promise<void> {
  return withCluster(2, (bed) => {
    const files = { 'pw.txt': 'hunter2', 'teller.env': 'GREETING=hello', '.env': 'WHO=all' };
    for (const [name, text] of Object.entries(files)) bed.manager.files.set(`/stack/${name}`, text);
    return script(bed);
  });
}

function deploy({ manager }: SimBed, stack = STACK, ...flags: string[]) {
  manager.files.set(FILE, stack);
  return manager.agent.weft('stack', 'deploy', '-c', FILE, ...flags, 'st');
}

async function names({ manager }: SimBed, ...command: string[]) {
  return (await rowsOf(manager, ...command)).map((row) => row.Name);
}

test('an invalid stack file creates nothing', (t) =>
  withFiles(async (bed) => {
    await t.rejects(
      deploy(bed, STACK.replace('command: [', 'comand: [')),
      /services\.web\.comand is not a key of services\.web: did you mean command\?/,
    );
    const external = `${STACK}networks: {default: {external: true, name: gone}}\n`;
    await t.rejects(deploy(bed, external), /there is no network gone/);
    const alias = STACK.replace('build: .', 'networks: {default: {aliases: ["a b"]}}');
    await t.rejects(deploy(bed, `${alias}networks: {default: {}}\n`), /Aliases\[0\]/);
    t.same(await names(bed, 'stack', 'ls'), []);
    t.same(await names(bed, 'secret', 'ls'), []);
    t.same(await names(bed, 'network', 'ls'), ['ingress']);
  }));

test('a deployed stack matches its Compose file', (t) =>
  withFiles(async (bed) => {
    const { stdout, stderr } = await deploy(bed);
    t.match(stdout, 'Creating service st_teller');
    t.match(stdout, 'verify: Service st_teller converged');
    t.match(stderr, 'services.web.build is not honoured');
    await runningTasks(bed, 'st_web', 2);
    const client = outsideClient(bed);
    for (const target of publishedAt(bed, 8080)) await t.resolves(client.ask(target), target);
    t.same(await names(bed, 'stack', 'ls'), ['st']);
    t.same(await names(bed, 'stack', 'services', 'st'), ['st_teller', 'st_web']);
    t.same(await names(bed, 'stack', 'ps', 'st'), ['st_teller.1', 'st_web.1', 'st_web.2']);
    t.same(await names(bed, 'secret', 'ls'), ['st_pw']);
    t.same(await names(bed, 'config', 'ls'), ['st_conf']);
  }));

test('a repeated stack deploy updates only the services that changed', (t) =>
  withFiles(async (bed) => {
    const { manager } = bed;
    const taskIds = async () => (await rowsOf(manager, 'stack', 'ps', 'st')).map(({ ID }) => ID);
    await deploy(bed);
    const before = await taskIds();
    const again = await deploy(bed);
    t.match(again.stdout, 'Service st_web is up to date');
    t.match(again.stdout, 'Service st_teller is up to date');
    t.notMatch(again.stdout, /Creating|Updating/);
    manager.files.set('/stack/.env', 'WHO=all\nPORT=8081');
    const changed = await deploy(bed);
    t.match(changed.stdout, 'Updating service st_web');
    t.match(changed.stdout, 'Service st_teller is up to date');
    t.same(await taskIds(), before, 'a port change replaces no task');

    const printed = await manager.agent.weft('stack', 'config', '-c', FILE);
    const { stdout } = await deploy(bed, printed.stdout);
    t.notMatch(stdout, /Creating|Updating/, 'the output of stack config changes nothing');
  }));

test('--prune removes a dropped service, and stack rm removes all objects of the stack', (t) =>
  withFiles(async (bed) => {
    await deploy(bed);
    const smaller = STACK.replace(/ {2}teller:[\s\S]*(?=secrets: \{pw)/, '');
    t.match((await deploy(bed, smaller, '--prune')).stdout, 'Removing service st_teller');
    await bed.manager.agent.weft('stack', 'rm', 'st');
    for (const kind of ['stack', 'service', 'secret', 'config'])
      t.same(await names(bed, kind, 'ls'), [], `no ${kind} is left`);
    t.same(await names(bed, 'network', 'ls'), ['ingress']);
  }));
