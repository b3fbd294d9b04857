// Runs as npm's `prepare`. npm installs a package from git by preparing a clone of it, which has no dist/ yet. A
// checkout runs its sources, so that `npm ci` there builds nothing. `npm pack` builds if there is no dist/.
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';

/** npm sets it while it prepares a clone (pacote `lib/git.js`). */
const isClone = process.env._PACOTE_NO_PREPARE_ !== undefined;
const isPacked = ['pack', 'publish'].includes(process.env.npm_command);

if ((isClone || isPacked) && !existsSync('dist/src/cli/main.js')) {
  if (isClone && !existsSync('node_modules/esbuild')) {
    // With --global npm installs no packages in the clone.
    process.stderr.write(
      'weft: Cannot build from git with "npm install --global": npm has not installed the compiler. ' +
        'Use "npm pack git+URL", then "npm install --global ./weft-VERSION.tgz"\n',
    );
    process.exit(1);
  }
  const build = isClone ? ['scripts/build.mjs'] : ['scripts/run.mjs', 'build'];
  // Standard output is for the name of the package that `npm pack` prints.
  const { status, error } = spawnSync(process.execPath, build, { stdio: ['ignore', 2, 2] });
  if (error !== undefined) throw error;
  process.exitCode = status ?? 1;
}
