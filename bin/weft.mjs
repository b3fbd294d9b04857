#!/usr/bin/env node
// Launcher that selects a supported Node binary and starts weft. This file must parse on Node 14,
// so that an old Node prints a clear message instead of a syntax error.
import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import * as nodeModule from 'node:module';
import { homedir } from 'node:os';
import { fileURLToPath } from 'node:url';

/**
 * Minimum major version of Node, as in `engines` of package.json. Type stripping, node:sqlite and
 * UDP GSO through koffi require this version.
 */
const NODE_MAJOR_MIN = 24;
const root = fileURLToPath(new URL('..', import.meta.url));
// True if weft runs from its TypeScript sources. Node does not strip types under node_modules, and
// the published package has no sources.
const isCheckout = existsSync(`${root}src/cli/main.ts`) && !/[\\/]node_modules[\\/]/.test(root);
const pinnedNode = `${root}node_modules/node/bin/node`;

if (!isCheckout && !existsSync(`${root}dist/src/cli/main.js`)) {
  process.stderr.write(
    `weft: Cannot run ${root}: it has no dist/, expected a package that "npm pack" made, ` +
      'or "npm run build" there first\n',
  );
  process.exitCode = 1;
} else if (Number(process.versions.node.split('.')[0]) >= NODE_MAJOR_MIN) {
  useCompileCache();
  const main = isCheckout ? '../src/cli/main.ts' : '../dist/src/cli/main.js';
  // A rejection indicates a bug. It stays unhandled, so that Node exits with the stack trace.
  void import(new URL(main, import.meta.url).href).then(({ runProcess }) =>
    runProcess(process.argv.slice(2), process.env),
  );
} else if (isCheckout && existsSync(pinnedNode)) {
  runPinnedNode();
} else {
  process.stderr.write(
    `weft: Cannot run on Node ${process.versions.node}: expected ${NODE_MAJOR_MIN} or later, ` +
      'see https://nodejs.org\n',
  );
  process.exitCode = 1;
}

/**
 * Enables Node's compile cache in the user's cache directory, so that an agent restarts quickly.
 * Node's default location is under /tmp, where other users could plant code for root to run.
 */
function useCompileCache() {
  if (process.env.NODE_COMPILE_CACHE !== undefined) return; // The directory is already configured.
  let home;
  try {
    home = process.env.XDG_CACHE_HOME || `${homedir()}/.cache`;
  } catch {
    return; // The user has no home directory.
  }
  const cache = nodeModule.enableCompileCache?.(`${home}/weft`);
  // Each worker thread enables its own compile cache and reads the directory from this variable.
  if (cache?.directory !== undefined) process.env.NODE_COMPILE_CACHE = cache.directory;
}

/**
 * Runs this script again under the checkout's pinned Node. Passes the arguments, standard streams
 * and exit code through.
 */
function runPinnedNode() {
  const child = spawn(pinnedNode, [fileURLToPath(import.meta.url), ...process.argv.slice(2)], {
    stdio: 'inherit',
  });
  // The terminal sends Ctrl-C to the child directly. Forward the signals that reach only this
  // process.
  for (const signal of ['SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill(signal));
  process.on('SIGINT', () => {});
  child.on('error', (error) => {
    process.stderr.write(`weft: Cannot run ${pinnedNode}: ${error.message}, try "npm install"\n`);
    process.exitCode = 1;
  });
  child.on('exit', (code, signal) => {
    if (signal === null) process.exitCode = code;
    else process.exitCode = 1;
  });
}
