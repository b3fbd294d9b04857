// Implements npm's `prepare` script, which builds a missing dist/ for `npm pack` and for an
// installation from git. A normal checkout runs from its sources, so `npm ci` builds nothing there.
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';

/**
 * True if npm is preparing a git clone for installation. npm sets this variable in pacote's
 * `lib/git.js`.
 */
const isClone = process.env._PACOTE_NO_PREPARE_ !== undefined;
const isPacked = ['pack', 'publish'].includes(process.env.npm_command);

if ((isClone || isPacked) && !existsSync('dist/src/cli/main.js')) {
  if (isClone && !existsSync('node_modules/esbuild')) {
    // With `--global`, npm does not install the clone's dependencies.
    process.stderr.write(
      'weft: Cannot build from git with "npm install --global": npm has not installed the compiler. ' +
        'Use "npm pack git+URL", then "npm install --global ./weft-VERSION.tgz"\n',
    );
    process.exit(1);
  }
  const build = isClone ? ['scripts/build.mjs'] : ['scripts/run.mjs', 'build'];
  // Send build output to standard error, because `npm pack` prints the package name on standard
  // output.
  const { status, error } = spawnSync(process.execPath, build, { stdio: ['ignore', 2, 2] });
  if (error !== undefined) throw error;
  process.exitCode = status ?? 1;
}
