import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { brotliDecompressSync } from 'node:zlib';
import { commitOf } from '../../scripts/release-commits.ts';

const FIXTURES = fileURLToPath(new URL('../fixtures', import.meta.url));
/**
 * Directory for unpacked releases. The directory is below node_modules, so the releases can resolve
 * their dependencies.
 */
const CACHE = fileURLToPath(new URL('../../node_modules/.cache/weft/releases', import.meta.url));

/** First release whose state and program are stored as fixtures. */
export const FIRST_RELEASE = '0.1.0';
/** Last release without volumes, HTTP routes, `exec` and the encryption of all networks. */
export const SECOND_RELEASE = '0.2.0';
/** Latest release whose state and program are stored as fixtures. */
export const LATEST_RELEASE = '0.3.0';
/** All releases whose state is stored as a fixture. */
export const RELEASES: readonly string[] = [FIRST_RELEASE, SECOND_RELEASE, LATEST_RELEASE];
/** Releases that can run the site of release-site.ts, and encrypt all networks. */
export const SITE_RELEASES: readonly string[] = RELEASES.slice(2);
/** Time that an agent of a release gets to exit. The first two have no timeout of their own. */
export const RELEASE_STOP_MS = 5_000;

/** Returns the version that a release's program reports. The first three were named afterwards. */
export function reportedVersion(release: string): string {
  return RELEASES.slice(0, 3).includes(release) ? FIRST_RELEASE : release;
}

/** Unpacks a `.tar.br` file of `test/fixtures` into a directory. */
export function unpackFixture(name: string, directory: string): void {
  const archive = brotliDecompressSync(readFileSync(join(FIXTURES, `${name}.tar.br`)));
  mkdirSync(directory, { recursive: true });
  execFileSync('tar', ['-x', '-C', directory], { input: archive });
}

/**
 * Returns the program of an earlier release, which `scripts/bundle-release.mjs` has stored.
 *
 * @returns the path of its `weft.mjs`
 */
export function releaseProgram(release: string): string {
  // The commit makes a new folder if a name moves to another program.
  const folder = join(CACHE, `${release}-${commitOf(release)}`);
  if (!existsSync(folder)) {
    mkdirSync(dirname(folder), { recursive: true });
    const unpacked = mkdtempSync(`${folder}-`);
    unpackFixture(`releases/${release}`, unpacked);
    try {
      renameSync(unpacked, folder);
    } catch (error) {
      // Another test process may have unpacked the release first.
      rmSync(unpacked, { recursive: true });
      if (!existsSync(folder)) throw error;
    }
  }
  return join(folder, 'bin/weft.mjs');
}
