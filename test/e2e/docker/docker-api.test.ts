// Sends API requests to an agent. The responses must match those recorded on Docker Swarm.
// test/support/recordings/record-docker-api.ts renews the recordings.
import { test } from 'tap';
import { startEngineHosts, stopEngines } from '../../support/docker/engine-hosts.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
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
