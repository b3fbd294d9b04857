// Builds Debian packages.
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

export interface DebFacts {
  readonly name: string;
  readonly version: string;
  /** Path in the checkout of the other fields of the control file. */
  readonly control: string;
  /** Sentence for the changelog. */
  readonly change: string;
  /** Maintainer scripts in `packaging/deb`. */
  readonly scripts?: readonly string[];
}

/** Builds weft's package and returns its path. */
export function buildDeb(job: PackageJob): string {
  const root = join(job.work, 'root');
  copyTree(job.tree, root);
  followDebianPolicy(root);
  return packDeb(root, job, {
    name: 'weft',
    version: SYSTEM_VERSION,
    control: 'packaging/deb/control',
    change: 'See CHANGELOG.md.',
    scripts: ['postinst', 'prerm', 'postrm'],
  });
}

/** Packs the files in `root`, with a changelog, and returns the package's path. */
export function packDeb(
  root: string,
  { architecture, output, isFast }: PackageJob,
  { name, version, control, change, scripts = [] }: DebFacts,
): string {
  const documents = join(root, 'usr/share/doc', name);
  const date = new Date(sourceDateSeconds() * 1000).toUTCString().replace('GMT', '+0000');
  const entry = `${name} (${version}) stable; urgency=medium\n\n  * ${change}\n\n -- ${PACKAGER}  ${date}\n`;
  // A version with a revision is that of another project's program.
  const changelog = version.includes('-') ? 'changelog.Debian.gz' : 'changelog.gz';
  put(join(documents, changelog), gzipSync(entry, { level: 9 }));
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
  if (conffiles.length > 0) {
    put(join(root, 'DEBIAN/conffiles'), conffiles.map((path) => `/${path}\n`).join(''));
  }
  put(
    join(root, 'DEBIAN/control'),
    `Package: ${name}\nVersion: ${version}\nArchitecture: ${architecture}\n` +
      `Maintainer: ${PACKAGER}\nInstalled-Size: ${sizeKib}\n${readSource(control)}`,
  );
  for (const script of scripts) {
    put(join(root, 'DEBIAN', script), readWithScriptlets(`deb/${script}`), 0o755);
  }
  normalizeTree(root);
  const file = join(output, `${name}_${version}_${architecture}.deb`);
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
  link(join(root, 'usr/lib/cni/weft-cni'), '../weft/bin/weft-cni');
  link(join(root, 'usr/lib/netavark/weft'), '../weft/bin/weft-cni');
  put(join(root, 'usr/share/doc/weft/copyright'), readSource('packaging/deb/copyright'));
  put(
    join(root, 'usr/share/lintian/overrides/weft'),
    readSource('packaging/deb/lintian-overrides'),
  );
}
