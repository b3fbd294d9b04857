// Tests the agent's part in upgrades and removals: an agent needs none of its files once it runs,
// and `weft cleanup` leaves only the state.
import { cpSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { eventually, LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { controlGroups } from '../../support/lab/leftovers.ts';
import { NETWORK_STATE } from '../../support/lab/network-state.ts';
import { fetchPageFiles, PAGE_RESPONSES } from '../../support/lab/page-files.ts';
import { runningTasks } from '../../support/lab/services.ts';

const DEADLINE_MS = 120_000;

/** Copies the bundle under test with its packages, and returns the path of its `weft.mjs`. */
function install(folder: string): string {
  cpSync(join(WEFT, '../..'), folder, { recursive: true });
  for (const name of ['koffi', '@koromix']) {
    cpSync(`node_modules/${name}`, join(folder, 'node_modules', name), { recursive: true });
  }
  return join(folder, 'bin/weft.mjs');
}

test('removal of weft', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  t.ok(process.env.WEFT_PROGRAM, 'the test runs through "npm test", which builds the bundle');
  if (!t.passing()) return;
  const lab = new Lab();
  t.teardown(() => lab.close());
  const host = lab.addHost('host');
  const installation = join(lab.folder, 'installation');
  const installed = new LabAgent(lab, host, install(installation));
  const agent = new LabAgent(lab, host);
  const cluster = { lab, agents: [agent], manager: agent };
  const sh = async (script: string) => (await lab.exec(host, ['sh', '-c', script])).stdout;
  const cleanup = [
    ...['cleanup', '--config', 'none'],
    ...['--state-dir', agent.stateDirectory, '--run-dir', agent.runDirectory],
    ...['--netns-prefix', `${lab.prefix}host-`, '--engine-socket', 'none'],
    ...['--docker-plugin-socket', 'none'],
  ];
  const answer = () =>
    eventually(
      'the service answers',
      () => sh(`curl -fsm 5 http://${host.address}:8080/page`).catch(() => undefined),
      DEADLINE_MS,
    );
  const before = await sh(NETWORK_STATE);

  await t.test('weft cleanup ends the keeper of a node that failed to start', async (t) => {
    await agent.start({ 'gossip-port': '4789' }); // VXLAN takes this port first.
    await agent.refused('init');
    await agent.stop();
    t.equal(lab.pids(host).length, 1);
    await agent.weft(...cleanup);
    await eventually('no process is left', async () => lab.pids(host).length === 0 || undefined);
    t.equal(await sh(NETWORK_STATE), before);
    t.notOk(existsSync(agent.runDirectory));
  });

  await t.test('an agent loads its files on demand after their deletion', async (t) => {
    await installed.start();
    rmSync(installation, { recursive: true });
    await agent.weft('init', '--ha');
    writeFileSync(join(lab.folder, 'page'), 'hello');
    await agent.weft('secret', 'create', 'page', join(lab.folder, 'page'));
    await agent.weft(
      ...['service', 'create', '--detach', '--name', 'web', '--runtime', 'process'],
      ...['--secret', 'page', '--limit-pids', '50', '--publish', '8080:80'],
      ...['--stop-grace-period', '1s', '--restart-delay', '0s'],
      ...['busybox', 'httpd', '-f', '-h', '/run/secrets'],
    );
    t.equal(await answer(), 'hello');
    t.match(await sh('dig @127.0.0.89 unknown.weft'), /NXDOMAIN/);
    t.match(await agent.api.json('GET', '/openapi.json'), { paths: { '/services': {} } });
    const dashboard = (await agent.weft('dashboard', '--quiet')).stdout;
    t.same(await fetchPageFiles(lab, host, dashboard), PAGE_RESPONSES);
  });

  await t.test('weft cleanup refuses while an agent runs', async (t) => {
    t.match(await agent.refused(...cleanup), /another agent serves it, stop that one first/);
    t.equal(await answer(), 'hello');
  });

  const [task] = await runningTasks(cluster, 'web', 1);

  await t.test("weft cleanup with other directories spares the agent's tasks", async (t) => {
    const [otherState, otherRun] = [join(lab.folder, 'state'), join(lab.folder, 'run')];
    const groups = controlGroups(lab.prefix);
    mkdirSync(otherRun);
    await agent.weft(...cleanup, '--state-dir', otherState, '--run-dir', otherRun);
    t.same(controlGroups(lab.prefix), groups, 'a second agent, which never was a node');
    t.notOk(existsSync(otherState));
    await installed.stop();
    t.match(await agent.refused(...cleanup, '--state-dir', otherState), /expected the --state-dir/);
    t.same(controlGroups(lab.prefix), groups, 'a wrong state directory');
  });

  await t.test('weft cleanup leaves only the state', async (t) => {
    t.notMatch(installed.log, /"level":(50|"error")/);
    t.not(controlGroups(lab.prefix).length, 0);
    t.match(await agent.weft(...cleanup), { stdout: /state stays in/, stderr: /^$/ });
    t.equal(await sh(NETWORK_STATE), before);
    await eventually('no process is left', async () => lab.pids(host).length === 0 || undefined);
    t.notOk(readdirSync('/run/netns').some((name) => name.startsWith(`${lab.prefix}host-`)));
    t.same(controlGroups(lab.prefix), []);
    t.notOk(existsSync(agent.runDirectory));
    t.match((await agent.weft(...cleanup)).stdout, /^Nothing to clean up/);
  });

  await t.test('the only manager returns, and replaces its task', async (t) => {
    await agent.start();
    t.equal(await answer(), 'hello');
    const [replacement] = await runningTasks(cluster, 'web', 1);
    t.not(replacement!.id, task!.id);
  });
});
