import { mkdtempSync, openSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { TableFile } from '../../../src/io/linux/table-file.ts';

const PAGE = 4096;

/** Returns the path of a table of four pages, and a function that maps the table. */
function makeTable(t: Test) {
  const folder = mkdtempSync('/dev/shm/weft-test-'); // /dev/shm is a tmpfs, like /run.
  t.teardown(() => rmSync(folder, { recursive: true }));
  const path = join(folder, 'file');
  const open = () => {
    const file = TableFile.open(path, 4 * PAGE, openSync(join(folder, 'spare'), 'w+'));
    t.teardown(() => file.close());
    return file;
  };
  return { path, open };
}

test('a released range of a table reads as zero, frees its blocks and can be reused', async (t) => {
  const { path, open } = makeTable(t);
  const { memory, release } = open();
  memory.fill(7);
  const blocks = statSync(path).blocks;
  release(PAGE, 2 * PAGE);
  t.equal(statSync(path).blocks, blocks / 2);
  t.same(
    [0, PAGE, 3 * PAGE - 1, 3 * PAGE].map((at) => memory[at]),
    [7, 0, 0, 7],
  );
  memory[PAGE] = 8;
  t.equal(open().memory[PAGE], 8, 'another mapping sees it');
});

test('releasing an unaligned range of a table changes no byte outside the range', async (t) => {
  const { memory, release } = makeTable(t).open();
  memory.fill(7);
  release(128, PAGE);
  t.ok([...memory.subarray(0, 128), ...memory.subarray(128 + PAGE)].every((byte) => byte === 7));
});
