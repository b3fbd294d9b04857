// Records a real Swarm's responses to the calls of front-ends/script.ts. Needs root.
//
//     [WEFT_TEST_DOCKERD=PATH] node test/support/recordings/record-front-ends.ts
//
// Writes front-ends/MAJOR.jsonl, named after the engine's major version. A Swarm's worker sometimes
// fails to disconnect a stopped container, with status 500; record again then.

import { DockerEngine } from '../docker/docker-engine.ts';
import { Lab } from '../lab/lab.ts';
import { writeRecording } from './docker-api/recordings.ts';
import { FRONT_ENDS, runFrontEnds, siteOf } from './front-ends/script.ts';

const lab = new Lab();
const manager = await DockerEngine.start(lab, lab.addHost('host1'));
const worker = await DockerEngine.start(lab, lab.addHost('host2'));
try {
  const format = '{{.Server.Version}} {{.Server.APIVersion}}';
  const { stdout } = await manager.docker(['version', '--format', format]);
  const [engineVersion = '', apiVersion = ''] = stdout.trim().split(' ');
  const sites = [siteOf(manager, manager.socket), siteOf(worker, worker.socket)] as const;
  const answers = await runFrontEnds(...sites, apiVersion);
  writeRecording({ engineVersion, apiVersion, answers }, FRONT_ENDS);
} finally {
  await Promise.all([manager.stop(), worker.stop()]);
  await lab.close();
}
