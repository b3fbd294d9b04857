// Tests init and join on hosts whose engine is slow to describe itself.
import { connect, createServer } from 'node:net';
import Docker from 'dockerode';
import { type Test, test } from 'tap';
import { DockerEngine, engineSocket } from '../../support/docker/docker-engine.ts';
import { engineFlags, untilConnected } from '../../support/docker/engine-hosts.ts';
import { LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

const skip = !canMakeLab() && 'needs root';
const TIMEOUT_MS = 300_000;
const INFO_DELAY_MS = 2_000;

/** Starts an agent whose requests for `/info` reach the engine late. */
async function startHost(t: Test, lab: Lab, name: string) {
  const host = lab.addHost(name);
  const socket = `${lab.folder}/${name}-slow.sock`;
  const relay = createServer((agent) => {
    const engine = connect(engineSocket(lab, host));
    engine.on('error', () => agent.destroy()).pipe(agent);
    agent.on('error', () => {}).on('close', () => engine.destroy());
    agent.on('data', (data) =>
      setTimeout(() => engine.write(data), /^GET \S*\/info/.test(`${data}`) ? INFO_DELAY_MS : 0),
    );
  }).listen(socket);
  t.teardown(() => void relay.close());
  const flags = { ...engineFlags(lab, host), 'engine-socket': socket };
  const agent = new LabAgent(lab, host, undefined, flags);
  await agent.start();
  const engine = await DockerEngine.start(lab, host);
  t.teardown(() => engine.stop());
  await untilConnected(agent);
  return { host, api: new Docker({ socketPath: agent.socket }) };
}

test('init and join return with the facts in the node', {
  skip,
  timeout: TIMEOUT_MS,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const manager = await startHost(t, lab, 'host1');
  const versions = async () =>
    (await manager.api.listNodes()).map((node) => node.Description.Engine?.EngineVersion);
  await manager.api.swarmInit({ ListenAddr: '0.0.0.0', AdvertiseAddr: manager.host.address });
  const afterInit = await versions();
  const { Version } = await new Docker({ socketPath: engineSocket(lab, manager.host) }).version();
  t.same(afterInit, [Version]);

  const { JoinTokens } = await manager.api.swarmInspect();
  const worker = await startHost(t, lab, 'host2');
  await worker.api.swarmJoin({
    ListenAddr: '0.0.0.0',
    AdvertiseAddr: worker.host.address,
    RemoteAddrs: [`${manager.host.address}:2377`],
    JoinToken: JoinTokens.Worker,
  });
  t.same(await versions(), [Version, Version]);
});
