// Builds the Debian package.
import { createHash } from 'node:crypto';
import { lstatSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import {
  link,
  listTree,
  normalizeTree,
  PACKAGER,
  put,
  readSource,
  readWithScriptlets,
  run,
  SYSTEM_VERSION,
  sourceDateSeconds,
} from './files.ts';
import { copyTree, type PackageJob } from './tree.ts';

/** Builds the package and returns its path. */
export function buildDeb({ tree, architecture, work, output, isFast }: PackageJob): string {
  const root = join(work, 'root');
  copyTree(tree, root);
  followDebianPolicy(root);
  const files = listTree(root).filter((path) => lstatSync(join(root, path)).isFile());
  const sizeKib = files.reduce(
    (sum, path) => sum + Math.ceil(lstatSync(join(root, path)).size / 1024),
    0,
  );
  const conffiles = files.filter((path) => path.startsWith('etc/'));
  const md5 = (path: string) =>
    createHash('md5')
      .update(readFileSync(join(root, path)))
      .digest('hex');
  const sums = files
    .filter((path) => !conffiles.includes(path))
    .map((path) => `${md5(path)}  ${path}\n`);
  put(join(root, 'DEBIAN/md5sums'), sums.join(''));
  put(join(root, 'DEBIAN/conffiles'), conffiles.map((path) => `/${path}\n`).join(''));
  put(
    join(root, 'DEBIAN/control'),
    `Package: weft\nVersion: ${SYSTEM_VERSION}\nArchitecture: ${architecture}\n` +
      `Maintainer: ${PACKAGER}\nInstalled-Size: ${sizeKib}\n${readSource('packaging/deb/control')}`,
  );
  for (const script of ['postinst', 'prerm', 'postrm']) {
    put(join(root, 'DEBIAN', script), readWithScriptlets(`deb/${script}`), 0o755);
  }
  normalizeTree(root);
  const file = join(output, `weft_${SYSTEM_VERSION}_${architecture}.deb`);
  // The dpkg of Debian 11 cannot unpack zstd. Higher levels of xz take four times as long.
  const compression = isFast ? ['-Znone'] : ['-Zxz', '-z2'];
  run('dpkg-deb', ['--root-owner-group', ...compression, '--build', root, file], {
    env: { SOURCE_DATE_EPOCH: String(sourceDateSeconds()) },
  });
  return file;
}

/** Moves files to the places where Debian expects them, and adds the files that Debian requires. */
function followDebianPolicy(root: string): void {
  const zsh = join(root, 'usr/share/zsh');
  renameSync(join(zsh, 'site-functions'), join(zsh, 'vendor-completions'));
  // Debian's podman and containerd both look in /usr/lib/cni.
  rmSync(join(root, 'usr/libexec'), { recursive: true });
  link(join(root, 'usr/lib/cni/weft-cni'), '../weft/weft-cni');
  link(join(root, 'usr/lib/netavark/weft'), '../weft/weft-cni');
  const documents = join(root, 'usr/share/doc/weft');
  rmSync(join(documents, 'LICENSE'));
  put(join(documents, 'copyright'), readSource('packaging/deb/copyright'));
  const date = new Date(sourceDateSeconds() * 1000).toUTCString().replace('GMT', '+0000');
  const entry = `weft (${SYSTEM_VERSION}) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- ${PACKAGER}  ${date}\n`;
  put(join(documents, 'changelog.gz'), gzipSync(entry, { level: 9 }));
  put(
    join(root, 'usr/share/lintian/overrides/weft'),
    readSource('packaging/deb/lintian-overrides'),
  );
}
