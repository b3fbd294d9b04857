// Stores the bundled program of a release in `test/fixtures/releases/RELEASE.tar.br`:
//
//     node scripts/bundle-release.mjs RELEASE
//
// The release needs its row in docs/reference/releases.md. Upgrade tests run the stored program
// together with the current version, even in a clone without history.
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, constants } from 'node:zlib';
import { bundleSources } from './bundle.mjs';
import { commitOf } from './release-commits.ts';

/**
 * Working folder. The folder lies under node_modules, so that the extracted sources can resolve
 * their packages.
 */
const FOLDER = join(process.cwd(), 'node_modules/.cache/weft/release');
const TARGET = 'test/fixtures/releases';

const [release] = process.argv.slice(2);
if (release === undefined) throw new Error('Cannot store a release: expected its name');
const commit = commitOf(release);
if (!git('show', `${commit}:package-lock.json`).equals(readFileSync('package-lock.json'))) {
  throw new Error(
    `Cannot store ${release}: its package-lock.json differs, install that of ${commit} first`,
  );
}

rmSync(FOLDER, { recursive: true, force: true });
const source = join(FOLDER, 'source');
mkdirSync(source, { recursive: true });
const sources = git('archive', '--format=tar', commit, 'src', 'api', 'bin', 'package.json');
execFileSync('tar', ['-x', '-C', source], { input: sources });
const program = join(FOLDER, 'package');
await bundleSources(source, program, true);

const tar = ['--sort=name', '--mtime=@0', '--owner=0', '--group=0', '--numeric-owner'];
const archive = execFileSync('tar', [...tar, '-c', '-C', program, '.'], { maxBuffer: 2 ** 28 });
const file = join(TARGET, `${release}.tar.br`);
mkdirSync(TARGET, { recursive: true });
const params = {
  [constants.BROTLI_PARAM_QUALITY]: constants.BROTLI_MAX_QUALITY,
  [constants.BROTLI_PARAM_LGWIN]: constants.BROTLI_MAX_WINDOW_BITS,
};
const packed = brotliCompressSync(archive, { params });
writeFileSync(file, packed);
rmSync(FOLDER, { recursive: true });
process.stdout.write(`${file}: ${packed.length} bytes\n`);

function git(...args) {
  return execFileSync('git', args, { maxBuffer: 2 ** 28 });
}
