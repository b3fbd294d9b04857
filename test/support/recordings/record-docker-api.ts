// Records a real engine's responses to the requests of docker-api/script.ts. Needs root.
//
//     [WEFT_TEST_DOCKERD=PATH] node test/support/recordings/record-docker-api.ts
//
// Writes docker-api/MAJOR.jsonl, named after the engine's major version. The script runs on two
// engines, and the recorder fails if their responses differ.

import { DockerEngine } from '../docker/docker-engine.ts';
import { Lab } from '../lab/lab.ts';
import { mismatchesOf, type Recording, writeRecording } from './docker-api/recordings.ts';
import { runScript } from './docker-api/script.ts';

const first = await record();
const mismatches = mismatchesOf(first.answers, (await record()).answers);
writeRecording(first);
if (mismatches.length > 0) {
  console.error('These fields need a mask, or their step must wait:', mismatches);
  process.exitCode = 1;
}

async function record(): Promise<Recording> {
  const lab = new Lab();
  const engine = await DockerEngine.start(lab, lab.addHost('host1'));
  try {
    const format = '{{.Server.Version}} {{.Server.APIVersion}}';
    const { stdout } = await engine.docker(['version', '--format', format]);
    const [engineVersion = '', apiVersion = ''] = stdout.trim().split(' ');
    return { engineVersion, apiVersion, answers: await runScript(engine.socket, apiVersion) };
  } finally {
    await engine.stop();
    await lab.close();
  }
}
