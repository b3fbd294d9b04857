// Runs one playbook against a Docker Engine in Swarm mode and against weft, and compares which
// steps Ansible reports as changed. `npm test -- --suite ansible` runs this file with both engines.
// The first run installs Ansible from PyPI, so `npm test` does not include this file.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { DockerEngine } from '../support/docker/docker-engine.ts';
import { startEngineHosts, stopEngines } from '../support/docker/engine-hosts.ts';
import { Lab, type LabHost } from '../support/lab/lab.ts';

const PACKAGES = ['ansible==15.1.0', 'docker==7.2.0'];
const ENVIRONMENT = `/var/cache/weft-tests/${PACKAGES.join('-').replaceAll('==', '-')}`;
const PLAYBOOK = new URL('./ansible-steps.yml', import.meta.url).pathname;
/** Timeout of one run of the playbook. */
const PLAY_TIMEOUT_MS = 20 * 60_000;

function installAnsible(): void {
  const stamp = join(ENVIRONMENT, 'complete');
  if (existsSync(stamp)) return;
  execFileSync('python3', ['-m', 'venv', ENVIRONMENT]);
  execFileSync(join(ENVIRONMENT, 'bin/pip'), ['install', '--quiet', ...PACKAGES]);
  writeFileSync(stamp, '');
}

/** Runs the playbook against the API at `socket`. Returns one line per run of a step. */
async function play(lab: Lab, host: LabHost, socket: string): Promise<string[]> {
  const results = join(lab.folder, 'results');
  const variables = { results, ansible_python_interpreter: join(ENVIRONMENT, 'bin/python') };
  const environment = [`DOCKER_HOST=unix://${socket}`, `HOME=${lab.folder}`, 'LC_ALL=C.UTF-8'];
  const playbook = [join(ENVIRONMENT, 'bin/ansible-playbook'), PLAYBOOK];
  await lab.exec(
    host,
    ['env', ...environment, ...playbook, '--extra-vars', JSON.stringify(variables)],
    PLAY_TIMEOUT_MS,
  );
  return readFileSync(results, 'utf8').trim().split('\n');
}

async function playOnSwarm(t: Test): Promise<string[]> {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const engine = await DockerEngine.start(lab, lab.addHost('host1'));
  t.teardown(() => engine.stop());
  return await play(lab, engine.host, engine.socket);
}

async function playOnWeft(t: Test): Promise<string[]> {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const hosts = await startEngineHosts(lab, 1);
  t.teardown(() => stopEngines(hosts));
  const plays = hosts.map(({ host, agent }) => play(lab, host, agent.socket));
  return (await Promise.all(plays)).flat();
}

test('Ansible reports a change on weft exactly when it does on Docker Swarm', async (t) => {
  installAnsible();
  const [swarm, weft] = await Promise.all([playOnSwarm(t), playOnWeft(t)]);
  t.equal(weft.length, swarm.length, 'both run every step');
  for (const [index, outcome] of swarm.entries()) t.equal(weft[index], outcome, outcome);
  t.strictSame(
    swarm.filter((outcome) => outcome.includes(': failed')),
    [],
    'no step fails',
  );
});
