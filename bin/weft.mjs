#!/usr/bin/env node
// Launcher of the CLI and the agent. This file must parse on Node 14, like launch.mjs.
import * as nodeModule from 'node:module';
import { homedir } from 'node:os';
import { launch } from './launch.mjs';

useCompileCache();
const report = (message) => process.stderr.write(`weft: ${message}\n`);
if (process.argv[2] === 'agent') launch('src/cli/agent-main.ts', report, 'agent');
else launch('src/cli/main.ts', report);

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
