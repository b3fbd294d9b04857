// Builds a recent Docker Engine, which the tests use in addition to Debian's. Run `node
// scripts/current-engine.mjs` to build only the engine.
//
// This file loads before any package is installed, so it may import only Node's built-in modules
// and setup.mjs.
import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { installDebianPackages, say } from './setup.mjs';

/**
 * Versions of the Docker Engine and of the fallback Go toolchain. The build downloads that
 * toolchain if the installed Go is too old. After changing the engine version, review
 * `src/io/docker/api-version.ts`.
 */
const VERSIONS = { engine: '28.5.2', go: '1.24.9' };
/** Minimum minor version of Go that can build the engine. */
const GO_MINOR_MIN = 24;
/**
 * Cache folder for test dependencies that take minutes to build. All checkouts share this folder.
 */
const CACHE = '/var/cache/weft-tests';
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
  mkdirSync(CACHE, { recursive: true });
  const folder = mkdtempSync(join(CACHE, 'build-'));
  try {
    const go = goCommand(folder);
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
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * Returns a function that runs `go` in `folder` and parses the output as JSON. Debian's Go is too
 * old for the build, but it can download a newer toolchain as a module.
 */
function goCommand(folder) {
  const options = {
    cwd: folder,
    stdio: ['ignore', 'pipe', 2],
    env: {
      ...process.env,
      GOPATH: join(folder, 'go'),
      GOCACHE: join(folder, 'cache'),
      GOMODCACHE: join(folder, 'modules'),
      GOFLAGS: '-modcacherw', // A read-only module cache could not be deleted.
      GOTOOLCHAIN: 'local',
    },
  };
  const runWith = (program, root) => (args) => {
    const env = root === undefined ? options.env : { ...options.env, GOROOT: root };
    const { status, error, stdout } = spawnSync(program, args, { ...options, env });
    if (error === undefined && status === 0) return stdout.length > 0 && JSON.parse(stdout);
    const message = `Cannot build Docker ${VERSIONS.engine}: "go ${args.join(' ')}" failed`;
    throw new Error(message, { cause: error });
  };
  const installed = spawnSync('go', ['env', 'GOVERSION'], { ...options, encoding: 'utf8' });
  const [, minor] = /^go1\.(\d+)/.exec(installed.stdout ?? '') ?? [];
  const missing = [
    ...(minor === undefined ? ['golang-go'] : []),
    ...(existsSync('/usr/include/stdlib.h') ? [] : ['libc6-dev']),
  ];
  if (missing.length > 0) installDebianPackages(missing);
  if (Number(minor) >= GO_MINOR_MIN) return runWith('go');
  const platform = `linux-${process.arch === 'x64' ? 'amd64' : process.arch}`;
  const toolchain = `golang.org/toolchain@v0.0.1-go${VERSIONS.go}.${platform}`;
  const root = runWith('go')(['mod', 'download', '-json', toolchain]).Dir;
  // Go modules do not preserve file modes, so make the toolchain's programs executable.
  for (const programs of ['bin', 'pkg/tool']) {
    for (const name of readdirSync(join(root, programs), { recursive: true })) {
      chmodSync(join(root, programs, name), 0o755);
    }
  }
  return runWith(join(root, 'bin/go'), root);
}

if (import.meta.filename === process.argv[1]) installCurrentEngine();
