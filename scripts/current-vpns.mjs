// Builds recent versions of wireguard-go and Nebula for the benchmark. Debian's versions are years
// older and several times slower. `node scripts/current-vpns.mjs NAME` builds one VPN, and prints
// its folder and version as JSON.
import { existsSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { buildWithGo, CACHE } from './go-toolchain.mjs';
import { say } from './setup.mjs';

/** Minimum version of Go that builds both programs. */
const GO_VERSION = '1.26.8';

/** Module version and main packages of each program. `go list -m MODULE@latest` finds updates. */
const VPNS = {
  'wireguard-go': {
    version: 'v0.0.0-20261024220952-b3bc704ef0ee',
    packages: ['golang.zx2c4.com/wireguard'],
  },
  nebula: {
    version: 'v1.11.1',
    packages: ['github.com/slackhq/nebula/cmd/nebula', 'github.com/slackhq/nebula/cmd/nebula-cert'],
  },
};

/**
 * Builds a VPN unless the cache has its programs. The build takes some minutes.
 *
 * @returns the folder of the programs, and their version
 * @throws {Error} if a command fails
 */
function installVpn(name) {
  const { version, packages } = VPNS[name];
  const folder = join(CACHE, `${name}-${version}`);
  if (!existsSync(folder)) {
    say(`building ${name} ${version} for the benchmark, which takes some minutes, once`);
    buildWithGo(name, GO_VERSION, (go, buildFolder) => {
      go(['install', ...packages.map((path) => `${path}@${version}`)]);
      renameSync(join(buildFolder, 'bin'), folder);
    });
  }
  return { folder, version };
}

const [name = ''] = process.argv.slice(2);
try {
  if (!Object.hasOwn(VPNS, name)) {
    throw new Error(`Cannot build "${name}": expected ${Object.keys(VPNS).join(' or ')}`);
  }
  console.log(JSON.stringify(installVpn(name)));
} catch (error) {
  say(error.message);
  process.exitCode = 1;
}
