// Builds the RPM package.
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

/** Builds the package and returns its path. */
export function buildRpm({ tree, architecture, work, output, isFast }: PackageJob): string {
  const root = join(work, 'root');
  copyTree(tree, root);
  put(join(root, 'usr/lib/systemd/system-preset/80-weft.preset'), 'enable weft.service\n');
  // An installation without documents must still have the licenses.
  const licenses = join(root, 'usr/share/licenses/weft');
  mkdirSync(licenses, { recursive: true });
  for (const name of ['LICENSE', 'THIRD-PARTY-LICENSES']) {
    renameSync(join(root, 'usr/share/doc/weft', name), join(licenses, name));
  }
  normalizeTree(root);
  const seconds = sourceDateSeconds();
  const [weekday, day, month, year] = new Date(seconds * 1000).toUTCString().split(/,? /);
  const entry = `* ${weekday} ${month} ${day} ${year} ${PACKAGER} - ${SYSTEM_VERSION}-1`;
  const spec = join(work, 'weft.spec');
  put(spec, `${readWithScriptlets('rpm/weft.spec')}${entry}\n- See CHANGELOG.md.\n`);
  const { gnu } = ARCHITECTURES[architecture];
  const name = `weft-${SYSTEM_VERSION}-1.${gnu}.rpm`;
  const macros = {
    weft_version: SYSTEM_VERSION,
    weft_license: MANIFEST.license,
    packager: PACKAGER,
    _topdir: work,
    _tmppath: work,
    _dbpath: join(work, 'database'),
    _rpmdir: output,
    _rpmfilename: name,
    _binary_payload: isFast ? 'w0.gzdio' : 'w2.xzdio',
    _build_id_links: 'none',
    _buildhost: 'localhost',
    use_source_date_epoch_as_buildtime: '1',
  };
  const defines = Object.entries(macros).flatMap((macro) => ['--define', macro.join(' ')]);
  run('rpmbuild', ['-bb', '--target', `${gnu}-linux`, '--buildroot', root, ...defines, spec], {
    env: { SOURCE_DATE_EPOCH: String(seconds) },
  });
  return join(output, name);
}
