import {
  closeSync,
  existsSync,
  fstatSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { FD_NAME_BYTES_MAX, FdQueue } from '../../../src/io/linux/fd-queue.ts';
import { FdStore } from '../../../src/io/linux/fd-store.ts';
import { killProcess } from '../../../src/io/process.ts';
import { eventually } from '../../support/lab/cluster.ts';

/** Temporary directory whose files can be identified from a descriptor by their inode. */
class Place {
  readonly directory = mkdtempSync(`${tmpdir()}/weft-keeper-`);
  readonly #inodes = new Map<number, string>();

  open(name: string): number {
    const fd = openSync(`${this.directory}/${name}`, 'w');
    this.#inodes.set(fstatSync(fd).ino, name);
    return fd;
  }

  /** Returns the name of the file that `fd` refers to. */
  which(fd: number | undefined): string | undefined {
    return fd === undefined ? undefined : this.#inodes.get(fstatSync(fd).ino);
  }

  close(): void {
    rmSync(this.directory, { recursive: true });
  }
}

/** Checks whether a process is running. A zombie does not count. */
function isAlive(pid: number): boolean {
  const path = `/proc/${pid}/status`;
  return existsSync(path) && !/^State:\s+Z/m.test(readFileSync(path, 'utf8'));
}

async function setUp(t: Test) {
  const place = new Place();
  let last: FdStore | undefined;
  t.teardown(async () => {
    await last?.end();
    place.close();
  });
  const open = async (): Promise<FdStore> => {
    last = await FdStore.open(SILENT_LOG, place.directory);
    return last;
  };
  const pid = (): number => Number(readFileSync(`${place.directory}/keeper.pid`, 'latin1'));
  return { place, open, pid };
}

test('FdQueue returns file descriptors in order, with their names', (t) => {
  const place = new Place();
  t.teardown(() => place.close());
  const queue = FdQueue.create();
  t.equal(queue.receive(), undefined, 'nothing is in it');
  const longest = 'ä'.repeat(FD_NAME_BYTES_MAX >> 1);
  for (const name of ['one', longest]) {
    const fd = place.open(name.slice(0, 9));
    t.ok(queue.send({ name, fd }));
    closeSync(fd);
  }
  const received = queue.receiveAll();
  t.same(
    received.map(({ name, fd }) => [name, place.which(fd)]),
    [
      ['one', 'one'],
      [longest, longest.slice(0, 9)],
    ],
  );
  for (const { fd } of received) closeSync(fd);
  for (const name of ['', `${longest}ää`]) {
    t.throws(() => queue.send({ name, fd: 0 }), /expected 1 to 255 bytes/);
  }
  queue.close();
  t.end();
});

test('file descriptors stored as a group come back in order', async (t) => {
  const { place, open } = await setUp(t);
  const first = await open();
  const names = ['one', 'two', 'three'];
  const fds = names.map((name) => place.open(name));
  t.ok(first.keepGroup('all', fds, 0));
  for (const fd of fds) closeSync(fd);
  first.close();

  for (const agent of ['second', 'third']) {
    const next = await open();
    const taken = next.takeGroup('all');
    t.same(
      taken.map((fd) => place.which(fd)),
      ['one', 'two', 'three'],
      `the ${agent} agent gets all`,
    );
    for (const fd of taken) closeSync(fd);
    next.close();
  }
  const last = await open();
  const kept = last.takeGroup('all');
  const four = place.open('four');
  t.ok(last.keepGroup('all', [...kept, four], 3), 'stored descriptors are not added twice');
  last.dropGroup('all', 1);
  for (const fd of [...kept, four]) closeSync(fd);
  last.close();
  t.same((await open()).takeGroup('all'), [], 'a group without index 0 is empty');
});

test('stored file descriptors outlive the FdStore instance that added them', async (t) => {
  const { place, open, pid } = await setUp(t);
  const first = await open();
  for (const name of ['one', 'two', 'three']) {
    const fd = place.open(name);
    t.ok(first.keep(name, fd));
    closeSync(fd);
  }
  first.drop(new Set(['two']));
  first.close();

  const second = await open();
  t.equal(second.take('two'), undefined, 'it was dropped');
  const one = second.take('one');
  t.equal(place.which(one), 'one');
  t.equal(second.take('one'), undefined, 'each is given once');
  if (one !== undefined) closeSync(one);
  second.dropOffered();
  second.close();

  const keeper = pid();
  rmSync(`${place.directory}/keeper.pid`);
  const third = await open();
  t.equal(third.take('three'), undefined, 'unclaimed descriptors were dropped');
  const again = third.take('one');
  t.equal(place.which(again), 'one', 'still stored after a claim, and without the PID file');
  if (again !== undefined) closeSync(again);

  await third.end();
  await eventually('it has ended', async () => !isAlive(keeper) || undefined);
  t.notOk(existsSync(`${place.directory}/keeper.pid`));
});

test('FdStore holds hundreds of file descriptors', async (t) => {
  const { place, open } = await setUp(t);
  const first = await open();
  const names = Array.from({ length: 600 }, (_, index) => `tap eth0 in /run/netns/weft-${index}`);
  const fd = place.open('all');
  t.ok(
    names.every((name) => first.keep(name, fd)),
    'there is room',
  );
  closeSync(fd);
  first.close();
  const second = await open();
  const taken = names.map((name) => second.take(name));
  t.ok(taken.every((one) => place.which(one) === 'all'));
  for (const one of taken) if (one !== undefined) closeSync(one);
});

test('the helper process that keeps file descriptors open is restarted if dead, and found despite a wrong PID file', async (t) => {
  const { place, open, pid } = await setUp(t);
  const first = await open();
  first.keep('one', place.open('one'));
  const killed = pid();
  first.close();
  killProcess(killed);
  await eventually('it has ended', async () => !isAlive(killed) || undefined);
  const second = await open();
  t.not(pid(), killed);
  t.equal(second.take('one'), undefined);
  second.close();

  const mine = pid();
  for (const text of [String(process.pid), '', '-1', '1e400', 'a damaged file']) {
    writeFileSync(`${place.directory}/keeper.pid`, text);
    const found = await open();
    found.close();
    t.ok(isAlive(mine), `the one that serves the directory is found: ${JSON.stringify(text)}`);
  }
});

test('the end of a closed store spares the files that have taken its descriptors', async (t) => {
  const place = new Place();
  t.teardown(() => place.close());
  const store = await FdStore.open(SILENT_LOG, place.directory);
  store.close();
  // The kernel gives out the lowest free numbers.
  const names = Array.from({ length: 16 }, (_, index) => `file${index}`);
  const fds = names.map((name) => place.open(name));
  await store.end();
  t.same(
    fds.map((fd) => place.which(fd)),
    names,
  );
  for (const fd of fds) closeSync(fd);
});
