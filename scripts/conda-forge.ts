// Installs programs that Debian lacks from conda-forge, for the tasks outside CI.
import { spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const CACHE = '/var/cache/weft-tests';

/**
 * Installs packages into a folder of the cache, unless an earlier call has done so.
 *
 * @param packages - Names with exact versions, such as `nomad=1.11.3`.
 * @returns the prefix of the installation
 * @throws {Error} if micromamba is missing or fails
 */
export function installFromCondaForge(packages: readonly [string, ...string[]]): string {
  const prefix = join(CACHE, packages.join('_').replaceAll('=', '-'));
  const stamp = join(prefix, '.complete');
  if (existsSync(stamp)) return prefix;
  const args = ['create', '--yes', '--quiet', '--prefix', prefix, '--override-channels'];
  const { status, error } = spawnSync('micromamba', [...args, '-c', 'conda-forge', ...packages], {
    // The standard output of a test carries TAP.
    stdio: ['ignore', process.stderr, process.stderr],
  });
  if (status !== 0) {
    const reason = error === undefined ? 'micromamba failed' : 'expected micromamba on the PATH';
    throw new Error(`Cannot install ${packages.join(', ')}: ${reason}`, { cause: error });
  }
  writeFileSync(stamp, '');
  return prefix;
}
