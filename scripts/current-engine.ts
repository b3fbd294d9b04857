// Unpacks the dockerd of a newer Debian release, which the tests use in addition to the installed
// one: `node scripts/current-engine.ts RELEASE PATH`. It runs with this machine's libraries,
// containerd and runc.
import { mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { privateApt } from './package/debian-files.ts';
import { put, run } from './package/files.ts';

const KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg';

/** Returns the URL of the Debian mirror among this machine's apt sources. */
function debianMirror(folder: string): string {
  const targets = privateApt(folder, [])('indextargets', '--format=$(REPO_URI)', 'Label: Debian');
  const [mirror] = targets.split('\n');
  if (mirror) return mirror;
  throw new Error("Cannot download docker.io: expected a Debian mirror among apt's sources");
}

function unpackEngine(release: string, path: string): void {
  mkdirSync(dirname(path), { recursive: true });
  const folder = mkdtempSync(`${path}-`);
  try {
    const sources = join(folder, 'sources.list');
    put(sources, `deb [signed-by=${KEYRING}] ${debianMirror(folder)} ${release} main\n`);
    const apt = privateApt(folder, [`Dir::Etc::SourceList=${sources}`, 'Dir::Etc::SourceParts=-']);
    apt('download', 'docker.io');
    const archives = readdirSync(folder).filter((name) => name.endsWith('.deb'));
    run('dpkg-deb', ['--extract', ...archives, 'files'], { cwd: folder });
    const program = join(folder, 'files/usr/sbin/dockerd');
    // A program that needs newer libraries fails here, and stays out of the cache.
    process.stderr.write(run(program, ['--version']));
    renameSync(program, path);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

const [release, path] = process.argv.slice(2);
if (release === undefined || path === undefined) {
  console.error('Usage: node scripts/current-engine.ts RELEASE PATH');
  process.exitCode = 2;
} else {
  unpackEngine(release, path);
}
