import { once } from 'node:events';
import {
  chmodSync,
  chownSync,
  closeSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { type Test, test } from 'tap';
import { copyAccess, openLastingSocket } from '../../../src/io/linux/lasting-socket.ts';

const EMPTY_STORE = { take: () => undefined, keep: () => true };
const GROUP = 4242;

function folderOf(t: Test): string {
  const folder = mkdtempSync(`${tmpdir()}/weft-socket-`);
  t.teardown(() => rmSync(folder, { recursive: true }));
  return folder;
}

test('a new socket replaces a stale one, but not one that is served', async (t) => {
  const folder = folderOf(t);
  const path = `${folder}/docker.sock`;
  const other = createServer().listen(path);
  await once(other, 'listening');
  await t.rejects(openLastingSocket(EMPTY_STORE, path), /Cannot listen on/);
  await once(other.close(), 'close');
  closeSync((await openLastingSocket(EMPTY_STORE, path)).fd);
  closeSync((await openLastingSocket(EMPTY_STORE, path)).fd);
  t.equal(statSync(path).mode & 0o777, 0o600);
  await t.rejects(openLastingSocket(EMPTY_STORE, `${folder}/${'x'.repeat(120)}`), /listen on/);
});

const skip = process.getuid?.() !== 0 && 'needs root';
test("a socket admits only those who have root's power through the engine", { skip }, async (t) => {
  const folder = folderOf(t);
  const [own, directory, model] = [`${folder}/own`, `${folder}/engine`, `${folder}/engine/socket`];
  mkdirSync(directory);
  for (const file of [own, model]) writeFileSync(file, '');
  const usual = { uid: 0, mode: 0o660, directoryGid: 0, directoryMode: 0o755, isShared: true };
  for (const [title, changes, expected] of [
    ['the usual group', {}, 0o660],
    ['everyone', { mode: 0o666 }, 0o666],
    ['a closed directory', { mode: 0o666, directoryMode: 0o700 }, 0o600],
    ["the group's directory", { mode: 0o666, directoryGid: GROUP, directoryMode: 0o750 }, 0o660],
    ["another group's directory", { directoryMode: 0o750 }, 0o600],
    ['a rootless engine', { uid: 1000 }, 0o600],
    ['an authorization plugin', { isShared: false }, 0o600],
  ] as const) {
    const { uid, mode, directoryGid, directoryMode, isShared } = { ...usual, ...changes };
    chownSync(model, uid, GROUP);
    chmodSync(model, mode);
    chownSync(directory, 0, directoryGid);
    chmodSync(directory, directoryMode);
    await copyAccess(model, own, isShared);
    const found = statSync(own);
    t.same([found.uid, found.gid, found.mode & 0o777], [0, GROUP, expected], title);
  }
  rmSync(model);
  await t.resolves(copyAccess(model, own, true), 'the engine may be stopped');
});
