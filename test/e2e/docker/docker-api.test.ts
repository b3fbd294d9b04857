// Sends API requests to an agent. The responses must match those recorded on Docker Swarm.
// test/support/recordings/record-docker-api.ts renews the recordings.
import { test } from 'tap';
import { startEngineHosts, stopEngines } from '../../support/docker/engine-hosts.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { DIFFERENCES, explains } from '../../support/recordings/docker-api/differences.ts';
import { mismatchesOf, readRecording } from '../../support/recordings/docker-api/recordings.ts';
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
  // The agent offers no API version above its engine's, so the engine selects the recording.
  const { stdout } = await engine.docker(['version', '--format', '{{.Server.Version}}']);
  const major = Number.parseInt(stdout, 10) >= 28 ? 28 : 20;
  const { apiVersion, answers } = readRecording(major);

  const mismatches = mismatchesOf(answers, await runScript(agent.socket, apiVersion));
  const intended = DIFFERENCES.filter((difference) => (difference.major ?? major) === major);
  const unintended = mismatches.filter((one) => !intended.some((known) => explains(known, one)));
  for (const step of new Set([...answers, ...mismatches].map((one) => one.step))) {
    const own = unintended.filter((one) => one.step === step);
    t.strictSame(own, [], `API ${apiVersion}, ${step}`);
  }
  for (const difference of intended) {
    const occurs = mismatches.some((one) => explains(difference, one));
    t.ok(occurs, `${difference.step} differs: ${difference.reason}`);
  }
});
