// Implements npm's `prepare` script, which builds dist/ for an installation from git. A normal
// checkout runs from its sources, so `npm ci` builds nothing there.
//
// npm clones the repository, runs a nested `npm install` in the clone, and packs the clone. The
// nested command inherits `--global`. It then installs no dependencies in the clone, and replaces
// the unfinished global installation with a link to the clone. This script corrects both effects.
import { execFileSync } from 'node:child_process';
import {
  copyFileSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';

/** True inside the nested `npm install`. npm sets this variable in pacote's `lib/git.js`. */
const isClone = process.env._PACOTE_NO_PREPARE_ !== undefined;

/**
 * Replaces a global link to this clone with the folder that the link displaced. The outer npm has
 * already unpacked koffi into that folder, and would otherwise leave a link to a deleted clone.
 *
 * A download that ends while the link exists fails, and npm then reports a corrupted tarball. No
 * script runs early enough to prevent that.
 */
function restoreGlobalFolder() {
  const modules = join(process.env.npm_config_global_prefix ?? '', 'lib/node_modules');
  const target = join(modules, 'weft');
  if (!existsSync(target) || !lstatSync(target).isSymbolicLink()) return;
  if (realpathSync(target) !== process.cwd()) return;
  // npm keeps a displaced folder under this name until the scripts have run.
  const displaced = readdirSync(modules).find((name) => /^\.weft-[A-Za-z0-9]{8}$/.test(name));
  unlinkSync(target);
  if (displaced === undefined) mkdirSync(target);
  else renameSync(join(modules, displaced), target);
}

/** Installs the locked versions of the bundler and of the packages that src/ imports. */
function installBuildPackages() {
  const sources = readdirSync('src', { recursive: true, encoding: 'utf8' })
    .filter((file) => /\.tsx?$/.test(file))
    .map((file) => readFileSync(join('src', file), 'utf8'))
    .join('\n');
  const imports = sources.matchAll(/(?:from |import[ (])'((?:@[\w.-]+\/)?[\w.-]+)/g);
  const needed = new Set(['esbuild', ...Array.from(imports, ([, name]) => name)]);
  const { devDependencies } = JSON.parse(readFileSync('package.json', 'utf8'));
  const dependencies = Object.fromEntries(
    Object.entries(devDependencies).filter(([name]) => needed.has(name)),
  );
  const folder = mkdtempSync('.build-');
  writeFileSync(join(folder, 'package.json'), JSON.stringify({ dependencies }));
  copyFileSync('package-lock.json', join(folder, 'package-lock.json'));
  const local = ['--global=false', '--location=project', `--prefix=${folder}`];
  const quick = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'];
  // Override the user's `--omit`. The binary of esbuild is an optional package.
  node(process.env.npm_execpath, 'ci', ...local, ...quick, '--include=dev', '--include=optional');
  renameSync(join(folder, 'node_modules'), 'node_modules');
}

/** @param {string[]} args */
function node(...args) {
  execFileSync(process.execPath, args, { stdio: ['ignore', 2, 2] });
}

if (isClone && !existsSync('dist')) {
  restoreGlobalFolder();
  if (!existsSync('node_modules')) installBuildPackages();
  node('scripts/build.mjs');
}
