// Builds a Debian package of an earlier release. The fixtures have only the release's program, so
// Node, the agent's unit and the maintainer scripts are the current ones.
import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { unpackFixture } from '../../releases/release.ts';

/** Files that release 0.3.0 does not have, or has in its fixture. */
const REPLACED = [
  'DEBIAN/md5sums',
  'usr/lib/weft/api',
  'usr/lib/weft/dist',
  'usr/lib/systemd/system/weft-shutdown.service',
  'usr/lib/systemd/system/docker-.scope.d',
];

/** Writes the package `current`, with the program and the version of `release`, to `output`. */
export function buildReleasePackage(release: string, current: string, output: string): void {
  const root = `${output}.root`;
  execFileSync('dpkg-deb', ['--raw-extract', current, root]);
  for (const path of REPLACED) rmSync(join(root, path), { recursive: true });
  unpackFixture(`releases/${release}`, join(root, 'usr/lib/weft'));
  const edit = (path: string, pattern: RegExp, text: string) =>
    writeFileSync(join(root, path), readFileSync(join(root, path), 'utf8').replace(pattern, text));
  edit('DEBIAN/control', /^Version: .*/m, `Version: ${release}`);
  edit('usr/lib/systemd/system/weft.service', /^Wants=weft-shutdown.*/m, '');
  execFileSync('dpkg-deb', ['--root-owner-group', '-Znone', '--build', root, output]);
  rmSync(root, { recursive: true });
}
