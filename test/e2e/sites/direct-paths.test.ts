// Tests two managers and a worker behind one router, and a worker elsewhere with a manager's address.
import { test } from 'tap';
import { allReady, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';
import { addressFlags, Site } from '../../support/lab/sites.ts';

const STEP_MS = 120_000;

interface Path {
  readonly address: string;
  readonly directAddress?: string;
  readonly fastPath: { readonly state: string };
}

/** Waits until `from` reaches `to` at `directAddress`, with its fast path in `state`. */
async function pathIs(from: LabAgent, to: LabAgent, state: string, directAddress?: string) {
  const what = `${from.host.name} has ${directAddress} and ${state} for ${to.host.name}`;
  const look = async () => {
    const { paths } = (await from.api.json('GET', '/weft/status')) as { paths: Path[] };
    const path = paths.find(({ address }) => address === `${to.host.address}:4789`);
    return (path?.fastPath.state === state && path.directAddress === directAddress) || undefined;
  };
  await eventually(what, look, STEP_MS);
}

test('nodes of one site', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const [home, away] = [await Site.open(lab, 1), await Site.open(lab, 2)];
  const manager = new LabAgent(lab, await home.addHost('manager'));
  const second = new LabAgent(lab, await home.addHost('second'));
  const worker = new LabAgent(lab, await home.addHost('worker'));
  const distant = new LabAgent(lab, await away.addHost('distant'));
  const cluster = { lab, manager, agents: [manager, second, worker, distant] };
  await Promise.all(cluster.agents.map((agent) => agent.start()));
  const init = ['--ha', '--encryption', 'between-sites'];
  await manager.weft('init', ...addressFlags(manager.host), ...init);
  const join = async (agent: LabAgent, role: string, address: string) => {
    const token = (await manager.weft('join-token', '-q', role)).stdout.trim();
    await agent.weft('join', '--token', token, ...addressFlags(agent.host), address);
  };
  const areDirect = async (a: LabAgent, b: LabAgent) => {
    await pathIs(a, b, 'open', b.host.localAddress);
    await pathIs(b, a, 'open', a.host.localAddress);
  };

  await t.test('form a cluster without hairpin NAT', async () => {
    await join(second, 'manager', manager.host.localAddress!);
    await join(worker, 'worker', second.host.localAddress!);
    await join(distant, 'worker', manager.host.address);
    await allReady(second, 4);
    await areDirect(second, worker);
    await areDirect(manager, worker);
    await pathIs(worker, distant, 'off');
    await pathIs(distant, worker, 'off');
  });

  await second.weft('network', 'create', 'web');
  await second.weft(
    ...['service', 'create', '--detach', '--name', 'web', '--runtime', 'process'],
    ...['--network', 'web', '--mode', 'global', '--prefer', 'same-site', ...SERVER_COMMAND],
  );
  const tasks = await runningTasks(cluster, 'web', 4, STEP_MS);
  const taskOn = (agent: LabAgent) => tasks.find((task) => task.agent === agent)!;
  const client = await TestClient.start(lab, taskOn(worker).netns);
  const { vip } = await vipOf(cluster, 'web', 'web');
  const spreadsOver = async (...agents: LabAgent[]) => {
    const expected = agents.map((agent) => taskOn(agent).nodeId).sort();
    const look = async () => {
      const replies = await client.get([`http://${vip}`], 60, 2_000);
      const answered = [...new Set(replies.map(({ task }) => task?.split('.')[1]))].sort();
      return answered.join() === expected.join() || undefined;
    };
    await eventually(`only the tasks of ${agents.length} nodes answer`, look, STEP_MS);
  };

  await t.test('keep connections in the site with --prefer same-site', async () => {
    await spreadsOver(manager, second, worker);
  });

  await client.open('kept', taskOn(second).address, ECHO_PORT);
  const echoes = async (text: string) => (await client.say('kept', text))?.endsWith(text);

  await t.test('keep their paths and connections over a restart', async (t) => {
    await worker.kill();
    await worker.start();
    t.match(worker.log, /a node has a direct path.*agent ready/s);
    t.ok(await echoes('restarted'));
    await areDirect(second, worker);
  });

  await t.test('switch to a hairpin and back under a connection', async (t) => {
    const hairpin = `insert rule ip site prerouting dnat to ip daddr map @inward
      insert rule ip site postrouting ct status dnat snat to ip saddr map @outward`;
    await lab.exec(home.router, ['nft', hairpin]);
    await lab.exec(home.router, [
      'sysctl',
      '-qw',
      `net.ipv4.conf.${home.segment}.send_redirects=0`,
    ]);
    const block = `add table ip apart
      add chain ip apart input { type filter hook prerouting priority -400; }
      add rule ip apart input ip saddr ${second.host.localAddress} drop`;
    await lab.exec(worker.host, ['nft', block]);
    await pathIs(worker, second, 'off');
    await pathIs(second, worker, 'off');
    t.ok(await echoes('encrypted'));
    await spreadsOver(manager, worker);
    await lab.exec(worker.host, ['nft', 'delete table ip apart']);
    await areDirect(second, worker);
    t.ok(await echoes('direct'));
    await allReady(manager, 4);
  });

  await t.test('reach a node that leaves until its tasks have drained', async (t) => {
    await worker.weft('leave');
    t.notMatch(worker.log, 'nodes did not confirm');
    await manager.shows(/worker +Down/, 'node', 'ls');
  });
});
