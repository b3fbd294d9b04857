// Checks multicast for the kinds of endpoints that `test/e2e/network/multicast.test.ts` omits.
import { test } from 'tap';
import { TOOLS_IMAGE } from '../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../support/docker/engine-hosts.ts';
import { eventually } from '../support/lab/cluster.ts';
import { CniChain } from '../support/lab/cni-chain.ts';
import { canMakeLab, Lab } from '../support/lab/lab.ts';

const STEP_MS = 300_000;

/** Returns a command that joins two groups without naming an interface, and answers with `name`. */
function responder(name: string): string[] {
  const answer = `fork 'SYSTEM:read line; echo ${name}'`;
  const wait = 'until [ -n "$(ip route show 224.0.0.0/4)" ]; do sleep 0.1; done';
  const script = `${name === 'discovered' ? wait : ''}
    set -- $(ip route show 224.0.0.0/4)
    socat UDP4-RECVFROM:5000,ip-add-membership=239.1.1.1:0.0.0.0,${answer} &
    socat UDP6-RECVFROM:5001,ipv6-join-group=[ff02::1234]:$3,${answer}`;
  return ['sh', '-c', script];
}

test('Docker tasks, containers and CNI attachments join groups and send to them', {
  skip: !canMakeLab() && 'needs root',
  timeout: 3 * STEP_MS,
}, async (t) => {
  const lab = new Lab();
  const starting = startEngineCluster(lab, 1, { images: [TOOLS_IMAGE] });
  t.teardown(async () => {
    await starting.then(({ hosts }) => stopEngines(hosts)).finally(() => lab.close());
  });
  const { manager, hosts } = await starting;
  const engine = hosts[0]?.engine;
  if (engine === undefined) throw new Error('The cluster has no engine');
  const driver = ['network', 'create', '--driver', 'weft', '--ipam-driver', 'weft', '--ipv6'];
  await engine.docker([...driver, '--opt', 'weft.multicast=true', 'lan']);
  await engine.docker([...driver, '--opt', 'weft.multicast=true', 'other']);
  await engine.docker(['create', '--name', 'both', '--network', 'lan', TOOLS_IMAGE, 'ip', 'route']);
  await engine.docker(['network', 'connect', 'other', 'both']);
  const both = await engine.docker(['start', '--attach', 'both']);
  t.match(both.stdout, '224.0.0.0/4', 'a container on two such networks starts with a route');
  await manager.weft(
    ...['service', 'create', '--detach', '--no-resolve-image', '--name', 'task'],
    ...['--network', 'lan', TOOLS_IMAGE, ...responder('task')],
  );
  await engine.docker(['run', '-d', '--network', 'lan', TOOLS_IMAGE, ...responder('plain')]);
  const labels = ['--label', 'weft.service=found', '--label', 'weft.network=lan'];
  await engine.docker(['run', '-d', ...labels, TOOLS_IMAGE, ...responder('discovered')]);
  const plugins = [{ type: 'weft-cni', network: 'lan', timeoutSeconds: 120 }];
  const chain = new CniChain(lab, manager, { cniVersion: '1.1.0', name: 'lan', plugins });
  const [asker, member] = [`${lab.prefix}asker`, `${lab.prefix}member`];
  for (const netns of [asker, member]) {
    lab.ip([`netns add ${netns}`]);
    await chain.add({ netns, args: '', capabilityArgs: {} });
  }
  lab.spawn(member, responder('attached'));

  for (const group of ['UDP4-DATAGRAM:239.1.1.1:5000', 'UDP6-DATAGRAM:[ff02::1234]:5001']) {
    const names = new Set<string>();
    const ask = async () => {
      const { stdout } = await lab.exec(asker, ['sh', '-c', `echo | socat -t1 - '${group}'`]);
      for (const name of stdout.match(/\w+/g) ?? []) names.add(name);
      return names.size >= 4 || undefined;
    };
    await eventually(`four members answer ${group}`, ask, STEP_MS);
    t.same([...names].sort(), ['attached', 'discovered', 'plain', 'task'], group);
  }
});
