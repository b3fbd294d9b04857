// Unpacks a program of a newer Debian release, which the tests use in addition to the installed
// one: `node scripts/newer-debian.ts dockerd|haproxy RELEASE PATH`.
import { mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { DebianRoot, downloadPackages, privateApt } from './package/debian-files.ts';
import { put, run } from './package/files.ts';

const KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg';

/**
 * Starts HAProxy with its own loader and libraries. The master process executes its `argv[0]`
 * again, so that must be this script.
 */
const HAPROXY_LAUNCHER = `#!/bin/sh
usr=\${0%/*}/usr
exec "$usr"/lib/*-linux-gnu/ld-linux-* --library-path "$usr"/lib/*-linux-gnu \\
  --argv0 "$0" "$usr/sbin/haproxy" "$@"
`;

/**
 * Unpacks a program below `folder`, and starts it once, so that a broken one stays out of the cache.
 *
 * @param settings - Settings of apt that select the release.
 * @returns the file or folder for the cache
 */
type Unpack = (folder: string, settings: readonly string[]) => string;

/** Unpacks the file `dockerd`, which runs with this machine's libraries, containerd and runc. */
const unpackEngine: Unpack = (folder, settings) => {
  privateApt(folder, settings)('download', 'docker.io');
  const archives = readdirSync(folder).filter((name) => name.endsWith('.deb'));
  run('dpkg-deb', ['--extract', ...archives, 'files'], { cwd: folder });
  const program = join(folder, 'files/usr/sbin/dockerd');
  process.stderr.write(run(program, ['--version']));
  return program;
};

/** Unpacks a root file system with HAProxy and dash. Its `/haproxy` starts HAProxy from outside. */
const unpackHaproxy: Unpack = (folder, settings) => {
  const architecture = process.arch === 'arm64' ? 'arm64' : 'amd64';
  const archives = downloadPackages(folder, architecture, ['haproxy', 'dash'], settings);
  const root = join(folder, 'root');
  const files = new DebianRoot(root, architecture, archives);
  for (const program of ['/usr/sbin/haproxy', '/usr/bin/sh']) files.add(program);
  put(join(root, 'haproxy'), HAPROXY_LAUNCHER, 0o755);
  process.stderr.write(run(join(root, 'haproxy'), ['-v']));
  return root;
};

const PROGRAMS = new Map([
  ['dockerd', unpackEngine],
  ['haproxy', unpackHaproxy],
]);

/** Returns the URL of the Debian mirror among this machine's apt sources. */
function debianMirror(folder: string): string {
  const targets = privateApt(folder, [])('indextargets', '--format=$(REPO_URI)', 'Label: Debian');
  const [mirror] = targets.split('\n');
  if (mirror) return mirror;
  throw new Error("Cannot download packages: expected a Debian mirror among apt's sources");
}

function install(unpack: Unpack, release: string, path: string): void {
  mkdirSync(dirname(path), { recursive: true });
  const folder = mkdtempSync(`${path}-`);
  try {
    const sources = join(folder, 'sources.list');
    put(sources, `deb [signed-by=${KEYRING}] ${debianMirror(folder)} ${release} main\n`);
    const settings = [`Dir::Etc::SourceList=${sources}`, 'Dir::Etc::SourceParts=-'];
    renameSync(unpack(folder, settings), path);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

const [program = '', release, path] = process.argv.slice(2);
const unpack = PROGRAMS.get(program);
if (unpack === undefined || release === undefined || path === undefined) {
  console.error('Usage: node scripts/newer-debian.ts dockerd|haproxy RELEASE PATH');
  process.exitCode = 2;
} else {
  install(unpack, release, path);
}
