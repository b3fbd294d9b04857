import { test } from 'tap';
import { commitOf, releaseCommits } from '../../scripts/release-commits.ts';
import { RELEASES } from '../releases/release.ts';

test('each recorded release has a commit of its own', async (t) => {
  t.equal(new Set(RELEASES.map(commitOf)).size, RELEASES.length);
});

test('only the rows with a commit in the first table count', async (t) => {
  const page = [
    '# Releases',
    '',
    '| release | commit | date |',
    '|---|---|---|',
    '| 1.1.0 | none yet | |',
    '| 1.0.0 | `0123abc` | May |',
    '',
    '| 1.0.0 | `4567def` |',
  ];
  t.strictSame([...releaseCommits(page.join('\n'))], [['1.0.0', '0123abc']]);
  t.equal(releaseCommits('# Releases\n').size, 0);
});

test('an unknown name is refused with the known ones', async (t) => {
  t.throws(() => commitOf('0.2'), /^Cannot find the release "0\.2": expected one of .*0\.2\.0/);
});
