// The manager and the joining host have the same local address, on two sites.
import { existsSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { allReady, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { addressFlags, joinSite, Site } from '../../support/lab/sites.ts';

const WAIT_MS = 120_000;

test('a host that the cluster cannot reach is refused, or gets no tasks', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const [near, far] = [await Site.open(lab, 1), await Site.open(lab, 2)];
  // A peer of the same site would reach the fenced host directly, and keep it alive in gossip.
  const lone = await Site.open(lab, 3);
  const manager = new LabAgent(lab, await near.addHost('manager'));
  const worker = new LabAgent(lab, await far.addHost('worker'));
  const fenced = new LabAgent(lab, await lone.addHost('fenced'));
  const hidden = new LabAgent(lab, far.addHiddenHost('hidden'));
  const address = `${manager.host.address}:2377`;
  const tokenFile = `${lab.folder}/token`;
  await Promise.all([manager, worker, fenced].map((agent) => agent.start()));
  await manager.weft('init', ...addressFlags(manager.host));
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  const join = ['join', '--token', token];
  const block = async ({ router }: Site, match: string): Promise<() => Promise<unknown>> => {
    const chain = `chain fence { type filter hook forward priority -1; ${match} drop; }`;
    await lab.exec(router, ['nft', `table ip fence { ${chain}; }`]);
    return () => lab.exec(router, ['nft', 'delete table ip fence']);
  };

  // The leader needs 30 s for its verdict on this host, so it joins first.
  const unfence = await block(lone, 'meta l4proto { tcp, udp } th dport 7946');
  await fenced.weft(...join, '--skip-port-test', ...addressFlags(fenced.host), address);
  writeFileSync(tokenFile, token);
  await hidden.start({ join: address, 'join-token-file': tokenFile });

  await t.test('a host that sends from a shared address is refused', async (t) => {
    const { address: outer, localAddress } = worker.host;
    const outward = (verb: string) =>
      lab.exec(far.router, [
        'nft',
        `${verb} element ip site outward { ${localAddress} : ${outer} }`,
      ]);
    await outward('delete');
    const refusal = await worker.refused(...join, ...addressFlags(worker.host), address);
    t.match(refusal, `as ${far.router.address}, expected its advertised address ${outer}`);
    await outward('add');
  });

  await t.test('a manager that advertises its local address is refused', async (t) => {
    // This manager has the same local address as the joining host.
    const site = await Site.open(lab, 4);
    const inner = new LabAgent(lab, await site.addHost('inner'));
    await inner.start();
    await inner.weft('init');
    const own = (await inner.weft('join-token', '-q', 'worker')).stdout.trim();
    const flags = addressFlags(worker.host);
    const refusal = await worker.refused('join', '--token', own, ...flags, inner.host.address);
    t.match(refusal, 'the manager advertises 192.168.70.2, where this host cannot reach');
    t.match(refusal, `If ${inner.host.address} is its outer address, restart the agent`);
    t.equal((await inner.list('node', 'ls')).length, 1);
    await inner.stop();
  });

  await t.test('a host behind NAT is refused until it runs the printed command', async (t) => {
    const traces = async () => [
      existsSync(worker.stateDirectory),
      (await lab.exec(worker.host, ['sh', '-c', 'ip -br link; ss -Htuln; nft list ruleset']))
        .stdout,
      (await manager.list('node', 'ls')).map(({ ID }) => ID),
    ];
    const before = await traces();
    t.equal(before[0], false, 'the host has no state directory');
    const refusal = await worker.refused(...join, address);
    t.comment(refusal);
    t.match(refusal, 'cannot reach this host at 192.168.70.2 on 7946/tcp, 7946/udp, 4789/udp');
    t.match(refusal, `saw this host as ${worker.host.address}`);
    t.same(await traces(), before, 'the host and the cluster are unchanged');
    const command = /weft (join .*)/.exec(refusal)?.[1]?.split(' ') ?? [];
    t.same(command, [...join, ...addressFlags(worker.host), address]);

    const open = await block(far, 'udp dport 4789');
    const blocked = await worker.refused(...command);
    t.comment(blocked);
    t.match(blocked, `at ${worker.host.address} on 4789/udp\n`);
    t.match(blocked, 'Open these ports');
    t.same(await traces(), before);
    await open();

    await block(far, 'udp dport 4790');
    await worker.weft(...command);
    await t.resolves(allReady(manager, 3), 'a closed fast path port is no failure');
  });

  await t.test('a join by settings logs the settings to use, and no token', async (t) => {
    const logged = async () => /^.*cannot reach this host.*$/m.exec(hidden.log)?.[0];
    const line = await eventually('a refusal is logged', logged, WAIT_MS);
    t.match(line, `advertise-addr: ${far.router.address}`);
    t.match(line, 'outgoing connections only, join over WireGuard');
    t.notMatch(hidden.log, token);
    await hidden.stop();
  });

  await t.test('a node that gossip cannot reach gets no tasks until it can', async (t) => {
    const listed = await manager.shows(
      /fenced +Ready, unreachable at 203\.0\.113\.31/,
      'node',
      'ls',
    );
    t.comment(listed);
    t.match(listed, 'Node fenced gets no new tasks, because its peers cannot reach it');
    await manager.weft(
      ...['service', 'create', '--name', 'web', '--runtime', 'process', '--detach'],
      ...['--constraint', 'node.hostname==fenced', 'sleep', 'infinity'],
    );
    await manager.shows(
      /1 node not reachable by other nodes/,
      'service',
      'ps',
      '--no-trunc',
      'web',
    );
    const waited = await manager.refused('service', 'scale', '--wait-timeout', '1s', 'web=1');
    t.match(waited, /web\.1 is pending: .*1 node not reachable by other nodes/);
    await unfence();
    await t.resolves(manager.shows(/fenced +Running +Running/, 'service', 'ps', 'web'));
    t.notMatch((await manager.weft('node', 'ls')).stdout, 'unreachable');
  });

  await t.test('a node that only its own site reaches is marked', async (t) => {
    // Like a cloud's security group, the router admits only replies to this host.
    const guarded = new LabAgent(lab, await near.addHost('guarded'));
    await block(near, `iifname eth0 ip daddr ${guarded.host.localAddress} ct state new`);
    await guarded.start();
    await joinSite(manager, guarded, 'worker');

    const problem = `No other site reaches this node at ${guarded.host.address} on 4789/udp`;
    const isMarked = async () => {
      const node = await manager.api.json('GET', '/nodes/guarded');
      return (node as { Status: { Unreachable?: true } }).Status.Unreachable;
    };
    await eventually('the leader marks the node', isMarked, WAIT_MS);
    const { stdout: listed } = await manager.weft('node', 'ls');
    t.same(listed.match(/unreachable at \S+/g), [`unreachable at ${guarded.host.address}`]);
    t.match((await guarded.weft('status')).stdout, problem);
  });
});
