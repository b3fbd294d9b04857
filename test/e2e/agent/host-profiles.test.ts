// Runs one suite on each host profile. Whatever worked before `weft init` works afterwards, and
// whatever was closed stays closed.
import { isDeepStrictEqual } from 'node:util';
import tap, { type Test } from 'tap';
import { formatHostPort } from '../../../src/core/net/ip.ts';
import { allReady, eventually, LabAgent, taskNetns, WEFT } from '../../support/lab/cluster.ts';
import { doctor } from '../../support/lab/doctor-faults.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  connects,
  HOST_PROFILES,
  HTTP_SERVER,
  makeSite,
  PUBLISHED_PORT,
  type Site,
} from './host-profiles.ts';

/** Repeats a probe until it has the expected result, and asserts the last result. */
async function settles<Value>(
  t: Test,
  what: string,
  probe: () => Promise<Value>,
  expected: Value,
): Promise<void> {
  let last: Value | undefined;
  const isExpected = async (): Promise<true | undefined> => {
    last = await probe();
    return isDeepStrictEqual(last, expected) || undefined;
  };
  await eventually(what, isExpected).catch(() => {});
  t.strictSame(last, expected, what);
}

/** Tries each connection of a site, and returns the names of those with an unexpected fate. */
async function deviations({ lab, connections }: Site): Promise<string[]> {
  const tried = Object.entries(connections).map(async ([name, one]) =>
    (await connects(lab, one)) === one.isOpen ? [] : [name],
  );
  return (await Promise.all(tried)).flat();
}

async function formCluster(manager: LabAgent, worker: LabAgent): Promise<void> {
  const own = ({ host }: LabAgent) => ({ ListenAddr: '', AdvertiseAddr: host.address });
  await manager.api.json('POST', '/swarm/init', { body: own(manager), timeoutMs: 120_000 });
  const { JoinTokens } = (await manager.api.json('GET', '/swarm')) as {
    JoinTokens: { Worker: string };
  };
  const RemoteAddrs = [formatHostPort(manager.host.address, 2377)];
  const body = { ...own(worker), RemoteAddrs, JoinToken: JoinTokens.Worker };
  await worker.api.json('POST', '/swarm/join', { body, timeoutMs: 120_000 });
  await allReady(manager, 2);
}

async function checkService(
  t: Test,
  site: Site,
  manager: LabAgent,
  worker: LabAgent,
): Promise<void> {
  const { lab, client, floatingAddress } = site;
  const body = { Name: 'app', Driver: 'overlay', EnableIPv6: floatingAddress.includes(':') };
  await manager.api.json('POST', '/networks/create', { body });
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--network', 'app', '--mode', 'global'],
    ...['--publish', `${PUBLISHED_PORT}:80`, '--runtime', 'process', ...HTTP_SERVER, '80'],
  );
  await manager.weft('address', 'add', floatingAddress, '--constraint', 'node.hostname==host');
  const { tasks } = (await worker.api.json('GET', '/weft/status')) as { tasks: { id: string }[] };
  const { IPAM } = (await manager.api.json('GET', '/networks/app')) as {
    IPAM: { Config: { Gateway: string }[] };
  };
  const task = taskNetns(lab, worker, tasks[0]?.id ?? '');
  const reached = async (name: string): Promise<boolean[]> => {
    const dig = ['dig', '+short', '+tries=1', `@${IPAM.Config[0]?.Gateway}`, name];
    const { stdout } = await lab.exec(task, dig).catch(() => ({ stdout: '' }));
    const addresses = stdout.match(/^[\d.]+$/gm) ?? [];
    return await Promise.all(addresses.map((to) => connects(lab, { from: task, to, port: 80 })));
  };
  await settles(t, 'a task reaches the VIP by its name', () => reached('web'), [true]);
  await settles(t, 'a task reaches both tasks by name', () => reached('tasks.web'), [true, true]);
  // Two requests in a row go to both tasks.
  const answers = async (to: string): Promise<boolean> => {
    const request = { from: client.from, to, port: PUBLISHED_PORT };
    return (await connects(lab, request)) && (await connects(lab, request));
  };
  await settles(t, 'the published port answers', () => answers(client.to), true);
  await settles(t, 'the floating address answers', () => answers(floatingAddress), true);
}

async function cleanUp(lab: Lab, agent: LabAgent): Promise<void> {
  await agent.stop();
  await lab.exec(agent.host, [
    ...[process.execPath, WEFT, 'cleanup', '--config', 'none'],
    ...['--state-dir', agent.stateDirectory, '--run-dir', agent.runDirectory],
    ...['--netns-prefix', `${lab.prefix}${agent.host.name}-`],
    ...['--engine-socket', 'none', '--docker-plugin-socket', 'none'],
  ]);
}

tap.jobs = 2;
tap.setTimeout(1_200_000);
for (const { name, ipv4 = true, prepare } of HOST_PROFILES) {
  tap.test(name, { skip: !canMakeLab() && 'needs root', timeout: 600_000 }, async (t) => {
    const lab = new Lab({ ipv4 });
    const site = await makeSite(lab);
    t.teardown(async () => {
      for (const cleanup of site.cleanups) await cleanup();
      await lab.close();
    });
    const plainHost = site.manager;
    await prepare(site);
    const isManagerPlain = ipv4 && site.manager === plainHost;
    await settles(t, 'connections before weft init', () => deviations(site), []);
    const manager = new LabAgent(lab, site.manager);
    const worker = new LabAgent(lab, site.host, WEFT, site.agentFlags);
    await Promise.all([manager.start(), worker.start()]);
    const before = await doctor(worker, { manager: site.manager.address });
    t.match(before.findings, [{ code: 'port-refused' }], 'the doctor misses only the manager');
    t.equal(before.findings.length, 1);

    await formCluster(manager, worker);
    t.same(await deviations(site), [], 'connections after the join');
    await checkService(t, site, manager, worker);
    t.same(await deviations(site), [], 'connections while a service runs');
    await settles(
      t,
      'the doctor finds no problem',
      async () => (await doctor(worker)).findings,
      [],
    );
    // A cleanup costs as much as a start, and removal.test.ts covers a manager on a plain host.
    await Promise.all([
      cleanUp(lab, worker),
      isManagerPlain ? manager.stop() : cleanUp(lab, manager),
    ]);
    t.same(await deviations(site), [], 'connections after weft cleanup');
  });
}
