// Tests the agent as a managed plugin of an engine in Swarm mode.
import { test } from 'tap';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

/**
 * Driver name of the managed plugin. The engine finds the driver only if the name includes the tag.
 */
const DRIVER = 'weft:latest';
const skip = !canMakeLab() && 'needs root';

test('an engine in Swarm mode uses cluster networks through the managed plugin', {
  skip,
}, async (t) => {
  const lab = new Lab();
  const cluster = await startEngineCluster(lab, 1, {
    agentFlags: { 'advertise-addr': 'eth0' },
  });
  const [host] = cluster.hosts;
  if (host === undefined) throw new Error('Expected a host');
  const { agent, engine } = host;
  t.teardown(async () => {
    if (!t.passing()) t.comment(agent.log.slice(-5_000));
    await stopEngines(cluster.hosts);
    await lab.close();
  });
  const docker = async (...args: readonly string[]): Promise<string> =>
    (await engine.docker(args)).stdout.trim();

  const { address } = host.host;
  await docker(
    ...['swarm', 'init', '--advertise-addr', address, '--listen-addr', `${address}:22377`],
  );
  const { stdout } = await agent.weft('docker-plugin', 'create', '--engine-socket', engine.socket);
  t.match(stdout, 'docker plugin enable weft');
  t.match(
    await agent.refused('docker-plugin', 'create', '--engine-socket', engine.socket),
    'already exists',
  );
  await docker('plugin', 'enable', 'weft');
  await docker('network', 'create', '-d', DRIVER, '--ipam-driver', DRIVER, 'net');
  await docker('run', '-d', '--name', 'c1', '--network', 'net', BUSYBOX_IMAGE, 'sleep', '10000');
  await docker('run', '--rm', '--network', 'net', BUSYBOX_IMAGE, 'ping', '-c', '1', 'c1');
  t.equal((await agent.list('endpoints', '--network', 'net')).length, 1);
  await docker('rm', '-f', 'c1');
  await docker('network', 'rm', 'net');
  await docker('plugin', 'disable', 'weft');
  await docker('plugin', 'rm', 'weft');
});
