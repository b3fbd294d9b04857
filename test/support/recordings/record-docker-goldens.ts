// Records the docker CLI's output for each script step on a real Docker Swarm of three engines:
//
//     node test/support/recordings/record-docker-goldens.ts [CLI…]
//
// Each CLI is a docker program. The defaults are `docker` and Debian's CLI. Needs root, dockerd and
// busybox. Review the diff before committing: text that changes between recordings needs a mask.

import { DockerCliRunner } from '../docker/docker-cli.ts';
import { DEBIAN_DOCKER } from '../docker/docker-command.ts';
import { DockerEngine } from '../docker/docker-engine.ts';
import { BUSYBOX_IMAGE } from '../docker/docker-images.ts';
import { Lab } from '../lab/lab.ts';
import { blockOf, cliMajorOf, writeGolden } from './docker-cli-golden.ts';
import { SCRIPT } from './docker-cli-script/script.ts';

const given = process.argv.slice(2);
for (const cli of given.length > 0 ? given : ['docker', DEBIAN_DOCKER]) await record(cli);

/** Runs the script on new engines and writes each chapter's golden file. */
async function record(cli: string): Promise<void> {
  const major = await cliMajorOf(cli);
  const lab = new Lab();
  const hosts = ['host1', 'host2', 'host3'].map((name) => lab.addHost(name));
  const engines: DockerEngine[] = [];
  try {
    for (const host of hosts) engines.push(await DockerEngine.start(lab, host));
    const nodes = engines.map(({ host, socket }) => ({ ...host, socket }));
    const [first, second, third] = nodes;
    if (first === undefined || second === undefined || third === undefined) return;
    const runner = new DockerCliRunner([first, second, third], cli);
    for (const chapter of SCRIPT) {
      const blocks: string[] = [];
      for (const step of chapter.steps) blocks.push(blockOf(step, await runner.run(step)));
      writeGolden(chapter, major, blocks);
      console.error(
        `docker ${major}: ${chapter.name}, ${blocks.length} steps with ${BUSYBOX_IMAGE}`,
      );
    }
  } finally {
    await Promise.all(engines.map((engine) => engine.stop()));
    await lab.close();
  }
}
