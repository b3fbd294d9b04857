import { mkdirSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import {
  damageAdvice,
  ManagerFiles,
  restoreAdvice,
} from '../../../src/host/manager/manager-files.ts';

test('the advised backup has the newest state, also after a wrong clock', async (t) => {
  const files = new ManagerFiles(t.testdir());
  mkdirSync(files.backupDirectory, { recursive: true });
  for (const [revision, year] of [2999, 2020, 2021, 2998].entries()) {
    const path = `${files.backupDirectory}/id-${year}0101T000000Z-${revision}.weft-backup`;
    writeFileSync(path, '');
    t.match(await restoreAdvice(files), `--restore ${path}`);
  }
});

test('a damaged state.json does not lead to a restore', async (t) => {
  const files = new ManagerFiles(t.testdir({ manager: { 'state.json': '' } }));
  const advice = await damageAdvice(files, await files.settings().catch((error) => error));
  t.notMatch(advice, /--restore|leave/);
  writeFileSync(files.settingsFile, /(\S+) for --ha/.exec(advice!)![1]!);
  t.same(await files.settings(), { kind: 'members' });
});
