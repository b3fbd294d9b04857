// Builds the package weft-etcd: one program outside PATH, without a unit or a script.
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { ETCD_PLACES } from '../../src/store/etcd/etcd-program.ts';
import type { Architecture } from './binaries.ts';
import { packDeb } from './deb.ts';
import { buildEtcd, ETCD_REVISION, ETCD_VERSION } from './etcd-binary.ts';
import { put, readSource } from './files.ts';
import { packRpm } from './rpm.ts';
import { copyTree, type PackageJob } from './tree.ts';

const NAME = 'weft-etcd';
const DOCUMENTS = `usr/share/doc/${NAME}`;
const CHANGE = `Package etcd ${ETCD_VERSION}.`;

/** Fills `tree` with the program and its licenses. */
export function stageEtcdTree(tree: string, architecture: Architecture): void {
  const built = buildEtcd(architecture);
  cpSync(join(built, 'etcd'), join(tree, ETCD_PLACES.packaged));
  for (const name of ['LICENSE', 'THIRD-PARTY-LICENSES']) {
    cpSync(join(built, name), join(tree, DOCUMENTS, name));
  }
}

/** Builds the Debian package and returns its path. */
export function buildEtcdDeb(job: PackageJob): string {
  const root = join(job.work, 'root');
  copyTree(job.tree, root);
  put(join(root, DOCUMENTS, 'copyright'), readSource('packaging/etcd/copyright'));
  const [version, control] = [`${ETCD_VERSION}-${ETCD_REVISION}`, 'packaging/etcd/control'];
  return packDeb(root, job, { name: NAME, version, control, change: CHANGE });
}

/** Builds the RPM package and returns its path. */
export function buildEtcdRpm(job: PackageJob): string {
  const root = join(job.work, 'root');
  copyTree(job.tree, root);
  const versions = { version: ETCD_VERSION, release: ETCD_REVISION };
  return packRpm(root, job, {
    name: NAME,
    ...versions,
    spec: 'etcd/weft-etcd.spec',
    change: CHANGE,
  });
}
