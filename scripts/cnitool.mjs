// Builds cnitool, the command line of libcni. Debian's programs have a libcni that predates
// version 1.1 of the CNI specification.
//
// This file loads before any package is installed, so it may import only Node's built-in modules
// and scripts that do the same.
import { existsSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { buildWithGo, CACHE } from './go-toolchain.mjs';
import { say } from './setup.mjs';

/** Versions of libcni and of the fallback Go toolchain. */
const VERSIONS = { cni: '1.3.0', go: '1.24.9' };

/**
 * Builds cnitool from the sources on Go's module proxy, unless the binary already exists.
 *
 * @returns {string} the path of the binary
 * @throws {Error} if a command fails
 */
export function installCnitool() {
  const path = join(CACHE, `cnitool-${VERSIONS.cni}`);
  if (existsSync(path)) return path;
  say(`building cnitool ${VERSIONS.cni} for tests, which takes half a minute, once`);
  buildWithGo('cnitool', VERSIONS.go, (go, folder) => {
    go(['install', `github.com/containernetworking/cni/cnitool@v${VERSIONS.cni}`]);
    renameSync(join(folder, 'bin/cnitool'), path);
  });
  return path;
}
