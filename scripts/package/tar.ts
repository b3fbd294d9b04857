// Builds the tar archive, whose folders belong under /usr/local but work anywhere.
import { renameSync } from 'node:fs';
import { join } from 'node:path';
import { MANIFEST, normalizeTree, put, readSource, run } from './files.ts';
import { copyTree, type PackageJob } from './tree.ts';

/** Builds the archive and returns its path. */
export function buildTar({ tree, architecture, work, output, isFast }: PackageJob): string {
  const name = `weft-${MANIFEST.version}-linux-${architecture}`;
  const root = join(work, name);
  copyTree(join(tree, 'usr'), root);
  copyTree(join(tree, 'etc'), join(root, 'etc'));
  // firewalld reads nothing in /usr/local.
  renameSync(join(root, 'lib/firewalld'), join(root, 'etc/firewalld'));
  for (const name of ['weft.service', 'weft-shutdown.service']) {
    const unit = readSource(`packaging/${name}`).replace('/usr/bin/weft', '/usr/local/bin/weft');
    put(join(root, 'lib/systemd/system', name), unit);
  }
  put(join(root, 'INSTALL'), readSource('packaging/INSTALL'));
  normalizeTree(root);
  const archive = join(output, `${name}.tar.gz`);
  run('tar', [
    ...['--create', '--file', archive, '--format=gnu', '--sort=name'],
    ...['--owner=0', '--group=0', '--numeric-owner'],
    `--use-compress-program=gzip --no-name ${isFast ? '-1' : '-6'}`,
    ...['--directory', work, name],
  ]);
  return archive;
}
