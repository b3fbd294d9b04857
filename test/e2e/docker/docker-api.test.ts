// Sends API requests to an agent. The responses must match those recorded on Docker Swarm.
// test/support/recordings/record-docker-api.ts renews the recordings.
import { connect, createServer } from 'node:net';
import Docker from 'dockerode';
import { test } from 'tap';
import { engineSocket } from '../../support/docker/docker-engine.ts';
import { startEngineHosts, stopEngines } from '../../support/docker/engine-hosts.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { DIFFERENCES } from '../../support/recordings/docker-api/differences.ts';
import { replay } from '../../support/recordings/docker-api/replay.ts';
import { runScript } from '../../support/recordings/docker-api/script.ts';

const TIMEOUT_MS = 280_000;

const skip = !canMakeLab() && 'needs root';
test('the API responds as a Swarm does', { skip, timeout: TIMEOUT_MS }, async (t) => {
  const lab = new Lab();
  const hosts = await startEngineHosts(lab, 1);
  t.teardown(async () => {
    await stopEngines(hosts);
    await lab.close();
  });
  const { agent, engine } = hosts[0]!;
  const run = (apiVersion: string) => runScript(agent.socket, apiVersion);
  await replay(t, { engine, differences: DIFFERENCES, run });
});

test('init returns with the facts of a slow engine in the node', { skip }, async (t) => {
  const lab = new Lab();
  const relay = createServer((agent) => {
    const engine = connect(engineSocket(lab, { name: 'host1' } as LabHost));
    engine.on('error', () => agent.destroy()).pipe(agent);
    agent.on('error', () => {}).on('close', () => engine.destroy());
    agent.on('data', (data) =>
      setTimeout(() => engine.write(data), /^GET \S*\/info/.test(`${data}`) ? 2_000 : 0),
    );
  });
  const socket = `${lab.folder}/slow.sock`;
  relay.listen(socket);
  const hosts = await startEngineHosts(lab, 1, { agentFlags: { 'engine-socket': socket } });
  t.teardown(async () => {
    relay.close();
    await stopEngines(hosts);
    await lab.close();
  });
  const { agent, host } = hosts[0]!;
  const docker = new Docker({ socketPath: agent.socket });
  const id = await docker.swarmInit({ ListenAddr: '0.0.0.0', AdvertiseAddr: host.address });
  const node = await docker.getNode(id).inspect();
  const { Version } = await new Docker({ socketPath: engineSocket(lab, host) }).version();
  t.equal(node.Description.Engine.EngineVersion, Version);
});
