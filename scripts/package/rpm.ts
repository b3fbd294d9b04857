// Builds RPM packages.
import { mkdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { ARCHITECTURES } from './binaries.ts';
import {
  MANIFEST,
  normalizeTree,
  PACKAGER,
  put,
  readWithScriptlets,
  run,
  SYSTEM_VERSION,
  sourceDateSeconds,
} from './files.ts';
import { copyTree, type PackageJob } from './tree.ts';

export interface RpmFacts {
  readonly name: string;
  readonly version: string;
  readonly release: number;
  /** Path of the spec file in `packaging`. */
  readonly spec: string;
  /** Sentence for the changelog. */
  readonly change: string;
}

/** Builds weft's package and returns its path. */
export function buildRpm(job: PackageJob): string {
  const root = join(job.work, 'root');
  copyTree(job.tree, root);
  put(join(root, 'usr/lib/systemd/system-preset/80-weft.preset'), 'enable weft.service\n');
  const facts = { name: 'weft', version: SYSTEM_VERSION, release: 1, spec: 'rpm/weft.spec' };
  return packRpm(root, job, { ...facts, change: 'See CHANGELOG.md.' });
}

/** Packs the files in `root`, and returns the package's path. */
export function packRpm(
  root: string,
  { architecture, work, output, isFast }: PackageJob,
  { name, version, release, spec: source, change }: RpmFacts,
): string {
  // An installation without documents must still have the licenses.
  const licenses = join(root, 'usr/share/licenses', name);
  mkdirSync(licenses, { recursive: true });
  for (const file of ['LICENSE', 'THIRD-PARTY-LICENSES']) {
    renameSync(join(root, 'usr/share/doc', name, file), join(licenses, file));
  }
  normalizeTree(root);
  const seconds = sourceDateSeconds();
  const [weekday, day, month, year] = new Date(seconds * 1000).toUTCString().split(/,? /);
  const entry = `* ${weekday} ${month} ${day} ${year} ${PACKAGER} - ${version}-${release}`;
  const spec = join(work, `${name}.spec`);
  put(spec, `${readWithScriptlets(source)}${entry}\n- ${change}\n`);
  const { gnu } = ARCHITECTURES[architecture];
  const file = `${name}-${version}-${release}.${gnu}.rpm`;
  const macros = {
    weft_version: version,
    weft_release: release,
    weft_license: MANIFEST.license,
    packager: PACKAGER,
    _topdir: work,
    _tmppath: work,
    _dbpath: join(work, 'database'),
    _rpmdir: output,
    _rpmfilename: file,
    _binary_payload: isFast ? 'w0.gzdio' : 'w2.xzdio',
    _build_id_links: 'none',
    _buildhost: 'localhost',
    use_source_date_epoch_as_buildtime: '1',
  };
  const defines = Object.entries(macros).flatMap((macro) => ['--define', macro.join(' ')]);
  run('rpmbuild', ['-bb', '--target', `${gnu}-linux`, '--buildroot', root, ...defines, spec], {
    env: { SOURCE_DATE_EPOCH: String(seconds) },
  });
  return join(output, file);
}
