// Builds a recent Docker Engine, which the tests use in addition to Debian's. Run `node
// scripts/current-engine.mjs` to build only the engine.
//
// This file loads before any package is installed, so it may import only Node's built-in modules
// and scripts that do the same.
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildWithGo, CACHE } from './go-toolchain.mjs';
import { say } from './setup.mjs';

/**
 * Versions of the Docker Engine and of the fallback Go toolchain. The build downloads that
 * toolchain if the installed Go is too old. After changing the engine version, review
 * `src/io/docker/api-version.ts`.
 */
const VERSIONS = { engine: '28.5.2', go: '1.24.9' };
const MODULE = `github.com/docker/docker@v${VERSIONS.engine}+incompatible`;

/** Path of the `dockerd` binary that {@link installCurrentEngine} builds. */
export const CURRENT_ENGINE = join(CACHE, `dockerd-${VERSIONS.engine}`);

/**
 * Builds the engine from the sources on Go's module proxy, unless the binary already exists. The
 * build takes several minutes and 3 GB.
 *
 * @throws {Error} if a command fails
 */
export function installCurrentEngine() {
  if (existsSync(CURRENT_ENGINE)) return;
  say(`building Docker ${VERSIONS.engine} for tests, which takes some minutes, once`);
  buildWithGo(`Docker ${VERSIONS.engine}`, VERSIONS.go, (go, folder) => {
    const source = go(['mod', 'download', '-json', MODULE]).Dir;
    const modules = readFileSync(join(source, 'vendor.mod'), 'utf8');
    writeFileSync(join(folder, 'go.mod'), modules.replace(/^module .*$/m, 'module engine'));
    writeFileSync(join(folder, 'go.sum'), readFileSync(join(source, 'vendor.sum')));
    go(['mod', 'edit', `-require=${MODULE}`]);
    const name = 'github.com/docker/docker/dockerversion.Version';
    go([
      ...['build', '-mod=mod', '-tags=exclude_graphdriver_btrfs', '-o=dockerd'],
      ...[`-ldflags=-s -w -X ${name}=${VERSIONS.engine}`, 'github.com/docker/docker/cmd/dockerd'],
    ]);
    renameSync(join(folder, 'dockerd'), CURRENT_ENGINE);
  });
}

if (import.meta.filename === process.argv[1]) installCurrentEngine();
