import { execFileSync } from 'node:child_process';
import {
  closeSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { bindMount, detachMount } from '../../../src/io/linux/mount.ts';
import type { SecretFile } from '../../../src/io/linux/secret-mounts.ts';
import { SecretMountsOpener } from '../../../src/io/linux/secret-mounts-opener.ts';
import { unmountBelow } from '../../support/lab/leftovers.ts';

const skip = process.getuid?.() !== 0 && 'needs root';

/** Creates a temporary directory that contains a scratch directory for the opener. */
async function place(t: Test): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'weft-test-'));
  mkdirSync(join(directory, 'scratch'));
  t.teardown(async () => {
    unmountBelow(directory);
    await rm(directory, { recursive: true, force: true });
  });
  return directory;
}

/** Runs a command in a mount namespace and returns its output. */
function within(namespace: number, ...command: string[]): string {
  const stdio: ('ignore' | 'pipe' | number)[] = ['ignore', 'pipe', 'pipe', namespace];
  return execFileSync('nsenter', ['--mount=/proc/self/fd/3', '--', ...command], {
    encoding: 'utf8',
    stdio: stdio as 'pipe'[],
  });
}

function text(path: string, options: { readonly overLink?: true } = {}): SecretFile {
  return { path, uid: 0, gid: 0, mode: 0o644, data: Buffer.from('mine'), ...options };
}

test('a file mounted over a symbolic link stays mounted when the host replaces the link’s target', {
  skip,
}, async (t) => {
  const directory = await place(t);
  const opener = new SecretMountsOpener();
  t.teardown(() => opener.close());
  mkdirSync(join(directory, 'run'));
  const target = join(directory, 'run', 'stub');
  const link = join(directory, 'resolv.conf');
  writeFileSync(target, 'of the host');
  symlinkSync('run/stub', link);
  // The second path does not exist, so the directory is rebuilt and must keep the mount over the
  // link.
  const files = [text(link, { overLink: true }), text(join(directory, 'new'))];
  for (const wanted of [files.slice(0, 1), files]) {
    const namespace = await opener.open(join(directory, 'scratch'), { files: wanted });
    t.equal(within(namespace, 'cat', link), 'mine');
    t.equal(within(namespace, 'cat', target), 'of the host');
    writeFileSync(`${target}.new`, 'of the host');
    renameSync(`${target}.new`, target);
    t.equal(within(namespace, 'cat', link), 'mine');
    t.throws(() => within(namespace, 'sh', '-c', `echo >${link}`), /Read-only/);
    closeSync(namespace);
  }
  t.equal(readFileSync(link, 'utf8'), 'of the host');
});

test('a hidden host directory appears empty in a task’s mount namespace', { skip }, async (t) => {
  const directory = await place(t);
  const opener = new SecretMountsOpener();
  t.teardown(() => opener.close());
  const hidden = join(directory, 'resolve');
  mkdirSync(hidden);
  writeFileSync(join(hidden, 'socket'), '');
  const namespace = await opener.open(join(directory, 'scratch'), {
    files: [],
    hidden: [hidden, join(directory, 'gone')],
  });
  t.equal(within(namespace, 'ls', hidden), '');
  t.equal(within(namespace, 'ls', directory), 'resolve\nscratch\n');
  closeSync(namespace);
});

test('bindMount() does not follow a symbolic link', { skip }, async (t) => {
  const directory = await place(t);
  const secret = join(directory, 'secret');
  const link = join(directory, 'link');
  const target = join(directory, 'target');
  mkdirSync(target);
  mkdirSync(secret);
  writeFileSync(join(secret, 'file'), '');
  symlinkSync(secret, link);
  t.throws(() => bindMount(link, target), { name: 'SyscallError' });
  t.same(readdirSync(target), []);
  bindMount(secret, target);
  t.same(readdirSync(target), ['file']);
  t.ok(detachMount(target));
});
