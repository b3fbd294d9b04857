// Tests that the last release cannot take part in a cluster that encrypts every network.
import { rmSync } from 'node:fs';
import { test } from 'tap';
import { releaseProgram, SECOND_RELEASE } from '../../releases/release.ts';
import { eventually, LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

const NEWER = /written by a newer weft/;

test('an encrypted cluster', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { agents } = await startCluster(lab, 2, ['--encryption', 'all']);
  const [manager, worker] = agents as [LabAgent, LabAgent];
  const older = ({ host }: LabAgent) => new LabAgent(lab, host, releaseProgram(SECOND_RELEASE));
  const [olderManager, olderWorker] = [older(manager), older(worker)];
  const backup = `${lab.folder}/cluster.weft-backup`;
  await manager.api.json('POST', '/weft/store/backup', { body: { Path: backup } });

  await t.test('stops an older worker, with or without saved assignments', async (t) => {
    await worker.stop();
    await t.rejects(olderWorker.start(), NEWER);
    rmSync(`${worker.stateDirectory}/assignments.json`);
    await olderWorker.start();
    const refusal = 'Cannot return to an encrypted cluster';
    await eventually(refusal, async () => olderWorker.log.includes(refusal) || undefined);
  });

  await t.test('has no older leader', async (t) => {
    await olderWorker.kill();
    await manager.stop();
    rmSync(`${manager.stateDirectory}/assignments.json`);
    await olderManager.start();
    t.match(await olderManager.refused('node', 'ls'), NEWER);
    await olderManager.kill();
  });

  await t.test('keeps its mode in a backup, which an older weft refuses', async (t) => {
    const restored = new LabAgent(lab, lab.addHost('restored'));
    const olderRestored = older(restored);
    await olderRestored.start();
    t.match(await olderRestored.refused('init', '--restore', backup), NEWER);
    await olderRestored.kill();
    await restored.start();
    const { stdout } = await restored.weft('init', '--restore', backup);
    t.match(stdout, 'The cluster encrypts all traffic between nodes');
  });
});
