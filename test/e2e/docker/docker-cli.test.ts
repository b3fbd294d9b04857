// Runs the docker CLI against three agents. The output must match the output recorded on Docker
// Swarm.
import { type Test, test } from 'tap';
import { type CliNode, type CliNodes, DockerCliRunner } from '../../support/docker/docker-cli.ts';
import { LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  askedOf,
  blockOf,
  cliMajorOf,
  expectedOf,
  readGolden,
  withoutExpectation,
} from '../../support/recordings/docker-cli-golden.ts';
import { SCRIPT } from '../../support/recordings/docker-cli-script/script.ts';

const TIMEOUT_MS = 400_000;

/** Major version of the docker CLI on the PATH. Undefined if the CLI is not installed. */
const cliMajor = await cliMajorOf('docker').catch(() => undefined);

const skip = canMakeLab() ? cliMajor === undefined && 'needs the docker CLI' : 'needs root';
test('the docker CLI prints what it does on a Swarm', { skip, timeout: TIMEOUT_MS }, async (t) => {
  if (cliMajor !== undefined) await run(t, cliMajor);
});

async function run(t: Test, major: number): Promise<void> {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const runner = new DockerCliRunner(await startNodes(lab), 'docker');
  for (const chapter of SCRIPT) {
    const golden = readGolden(chapter, major);
    t.equal(golden.length, chapter.steps.length, `${chapter.name} is recorded`);
    for (const [index, step] of chapter.steps.entries()) {
      const expected = expectedOf(step, golden[index] ?? '');
      const actual = blockOf(step, await runner.run(askedOf(step)));
      t.equal(
        withoutExpectation(actual),
        withoutExpectation(expected),
        `${chapter.name}: ${step.args}`,
      );
    }
  }
}

async function startNodes(lab: Lab): Promise<CliNodes> {
  const start = async (name: string): Promise<CliNode> => {
    const agent = new LabAgent(lab, lab.addHost(name));
    await agent.start();
    return { name, socket: agent.socket, address: agent.host.address };
  };
  return await Promise.all([start('host1'), start('host2'), start('host3')]);
}
