// Builds Go programs that Debian lacks in a recent version, from the sources on Go's module proxy.
//
// This file loads before any package is installed, so it may import only Node's built-in modules
// and setup.mjs.
import { spawnSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { installDebianPackages } from './setup.mjs';

/** Cache folder for programs that take minutes to build. All checkouts share this folder. */
export const CACHE = '/var/cache/weft-tests';

/**
 * Calls `build(go, folder)` with a temporary folder in {@link CACHE}, and removes that folder
 * afterwards. `go(args)` runs Go in the folder and parses the output as JSON.
 *
 * @param subject - Name of the program, for error messages.
 * @param goVersion - Minimum version of Go, such as "1.24.9".
 * @throws {Error} if a command fails
 */
export function buildWithGo(subject, goVersion, build) {
  mkdirSync(CACHE, { recursive: true });
  const folder = mkdtempSync(join(CACHE, 'build-'));
  try {
    build(goCommand(subject, goVersion, folder), folder);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * Returns a function that runs Go `version` or later. Debian's Go is too old, but it can download a
 * newer toolchain as a module.
 */
function goCommand(subject, version, folder) {
  const options = {
    cwd: folder,
    stdio: ['ignore', 'pipe', 2],
    env: {
      ...process.env,
      GOPATH: join(folder, 'go'),
      GOBIN: join(folder, 'bin'),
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
    throw new Error(`Cannot build ${subject}: "go ${args.join(' ')}" failed`, { cause: error });
  };
  const { stdout } = spawnSync('go', ['env', 'GOVERSION'], { ...options, encoding: 'utf8' });
  const [, installed] = /^go([\d.]+)/.exec(stdout ?? '') ?? [];
  const missing = [
    ...(installed === undefined ? ['golang-go'] : []),
    ...(existsSync('/usr/include/stdlib.h') ? [] : ['libc6-dev']),
  ];
  if (missing.length > 0) installDebianPackages(missing);
  if (installed?.localeCompare(version, 'en', { numeric: true }) >= 0) return runWith('go');
  const platform = `linux-${process.arch === 'x64' ? 'amd64' : process.arch}`;
  const toolchain = `golang.org/toolchain@v0.0.1-go${version}.${platform}`;
  const root = runWith('go')(['mod', 'download', '-json', toolchain]).Dir;
  // Go modules do not preserve file modes, so make the toolchain's programs executable.
  for (const programs of ['bin', 'pkg/tool']) {
    for (const name of readdirSync(join(root, programs), { recursive: true })) {
      chmodSync(join(root, programs, name), 0o755);
    }
  }
  return runWith(join(root, 'bin/go'), root);
}
