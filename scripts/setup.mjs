// Installs the dependencies of a checkout: npm packages, the pinned Node and Debian packages. This
// file must run on Node 20 or later before any package is installed. It may therefore import only
// Node's built-in modules, and scripts with the same restriction.
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { accessSync, constants, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { withoutServices } from './without-services.mjs';

/** Debian package of each program that the demo calls. */
export const DEMO_PROGRAMS = {
  ip: { package: 'iproute2', for: 'weft itself' },
  nft: { package: 'nftables', for: 'weft itself' },
  nsenter: { package: 'util-linux', for: 'weft itself' },
  iperf3: { package: 'iperf3', for: 'tests, demo and bench' },
  curl: { package: 'curl', for: 'tests and demo' },
};
/** Debian package of each program that the suites of a plain `npm test` call. */
export const CORE_PROGRAMS = {
  ...DEMO_PROGRAMS,
  sysctl: { package: 'procps', for: 'tests' },
  ping: { package: 'iputils-ping', for: 'tests and bench' },
  promtool: { package: 'prometheus', for: 'tests' },
  etcd: { package: 'etcd-server', for: 'tests' },
  docker: { package: 'docker.io', for: 'tests and bench' },
  dockerd: { package: 'docker.io', for: 'tests and bench' },
  socat: { package: 'socat', for: 'tests and bench' },
  dig: { package: 'bind9-dnsutils', for: 'tests' },
  openssl: { package: 'openssl', for: 'tests' },
  tshark: { package: 'tshark', for: 'tests' },
  'chromium-headless-shell': { package: 'chromium-headless-shell', for: 'tests' },
  '/usr/share/fonts/truetype/liberation': { package: 'fonts-liberation', for: 'tests' },
  // With Liberation alone, the system's default font has a fixed width.
  '/usr/share/fonts/truetype/dejavu': { package: 'fonts-dejavu-core', for: 'tests' },
  mandoc: { package: 'mandoc', for: 'tests' },
  zsh: { package: 'zsh', for: 'tests' },
  fish: { package: 'fish', for: 'tests' },
  'iptables-legacy': { package: 'iptables', for: 'tests' },
  busybox: { package: 'busybox-static', for: 'tests and bench' },
  '/usr/lib/postgresql': { package: 'postgresql', for: 'tests' },
  haproxy: { package: 'haproxy', for: 'tests and bench' },
  readelf: { package: 'binutils', for: 'tests' },
};
/** Debian package of each program that weft or its tests call. */
export const PROGRAMS = {
  ...CORE_PROGRAMS,
  arping: { package: 'iputils-arping', for: 'tests' },
  ndisc6: { package: 'ndisc6', for: 'tests' },
  git: { package: 'git', for: 'tests' },
  ethtool: { package: 'ethtool', for: 'tests' },
  serf: { package: 'serf', for: 'tests and bench' },
  'docker-compose': { package: 'docker-compose', for: 'tests' },
  tmux: { package: 'tmux', for: 'tests' },
  faketime: { package: 'faketime', for: 'tests' },
  gcc: { package: 'gcc', for: 'tests and bench' },
  gdb: { package: 'gdb', for: 'stacks of crashed agents in tests' },
  strip: { package: 'binutils', for: 'tests' },
  'musl-gcc': { package: 'musl-tools', for: 'tests' },
  'qemu-system-x86_64': { package: 'qemu-system-x86', for: 'tests under other kernels' },
  modprobe: { package: 'kmod', for: 'tests under other kernels' },
  cpio: { package: 'cpio', for: 'tests under other kernels' },
  '/usr/lib/cni/bridge': { package: 'containernetworking-plugins', for: 'tests' },
  podman: { package: 'podman', for: 'tests' },
  catatonit: { package: 'catatonit', for: 'tests' },
  dnsmasq: { package: 'dnsmasq-base', for: 'tests and bench' },
  'avahi-daemon': { package: 'avahi-daemon', for: 'tests' },
  'redis-server': { package: 'redis-server', for: 'tests' },
  nginx: { package: 'nginx-light', for: 'tests and bench' },
  vde_switch: { package: 'vde-switch', for: 'tests and bench' },
  wirefilter: { package: 'vde-wirefilter', for: 'tests and bench' },
  wg: { package: 'wireguard-tools', for: 'tests and bench' },
  'wireguard-go': { package: 'wireguard-go', for: 'tests' },
  ufw: { package: 'ufw', for: 'tests' },
  firewalld: { package: 'firewalld', for: 'tests' },
  'dbus-daemon': { package: 'dbus', for: 'tests' },
  ssh: { package: 'openssh-client', for: 'tests' },
  sshd: { package: 'openssh-server', for: 'tests' },
  pebble: { package: 'pebble', for: 'tests' },
  lego: { package: 'lego', for: 'tests' },
  knotd: { package: 'knot', for: 'tests' },
  unbound: { package: 'unbound', for: 'bench' },
};
/** Debian package of each further program of the data plane benchmark. Tests need none of these. */
export const BENCH_PROGRAMS = {
  keepalived: { package: 'keepalived', for: 'bench' },
  wrk: { package: 'wrk', for: 'bench' },
};
/** Debian package of each program that `npm run package` calls. */
export const PACKAGE_PROGRAMS = {
  'dpkg-deb': { package: 'dpkg', for: 'the .deb' },
  rpmbuild: { package: 'rpm', for: 'the .rpm' },
  'x86_64-linux-gnu-strip': { package: 'binutils-x86-64-linux-gnu', for: 'packages for amd64' },
  'aarch64-linux-gnu-strip': { package: 'binutils-aarch64-linux-gnu', for: 'packages for arm64' },
};
/** Debian package of each further program that `npm test -- --suite packages` calls. */
export const PACKAGE_TEST_PROGRAMS = {
  debootstrap: { package: 'debootstrap', for: 'tests of the packages' },
  'systemd-nspawn': { package: 'systemd-container', for: 'tests of the packages' },
  rpm2cpio: { package: 'rpm2cpio', for: 'tests of the packages' },
};
/** Debian's program directories that are missing from a regular user's PATH. */
const EXTRA_PATH = ['/usr/local/sbin', '/usr/sbin', '/sbin'];
const STAMP = 'node_modules/.weft-setup';

/** Folder of the npm packages' commands. */
export const BIN = 'node_modules/.bin';
/** Path of the Node binary that runs all tasks. package.json pins its version. */
export const PINNED_NODE = join(process.cwd(), 'node_modules/node/bin/node');

/** Checks whether the pinned Node and the npm packages of package-lock.json are installed. */
export function hasPackages() {
  return existsSync(PINNED_NODE) && existsSync(STAMP) && readFileSync(STAMP, 'utf8') === lockHash();
}

function lockHash() {
  return createHash('sha256').update(readFileSync('package-lock.json')).digest('hex');
}

/** Installs the npm packages, unless they are current. */
export function installPackages() {
  if (!hasPackages()) {
    say('installing npm packages');
    // Only the package "node" needs its install script, which installs the Node binary.
    run('npm', ['ci', '--prefer-offline', '--ignore-scripts', '--no-audit', '--no-fund']);
    run('npm', ['rebuild', 'node', '--ignore-scripts=false', '--no-audit', '--no-fund']);
    // A minimal Debian lacks this library, which Node 20 does not need.
    if (spawnSync(PINNED_NODE, ['--version']).stderr?.includes('libatomic.so.1')) {
      installMissing({ 'libatomic.so.1': { package: 'libatomic1', for: 'the pinned Node' } });
    }
    writeFileSync(STAMP, lockHash());
  }
}

/**
 * Installs the missing Debian packages. Without root or apt-get, prints the missing programs
 * instead.
 *
 * @returns true if all programs are installed
 */
export function installMissing(programs) {
  const missing = Object.entries(programs).filter(([program]) => !isOnPath(program));
  if (missing.length === 0) return true;
  const packages = [...new Set(missing.map(([, { package: name }]) => name))];
  const command = `apt-get install -y --no-install-recommends ${packages.join(' ')}`;
  if (process.geteuid?.() !== 0 || !isOnPath('apt-get')) {
    for (const [program, { for: purpose }] of missing) say(`missing: ${program} (${purpose})`);
    say(`as root on Debian: ${command}`);
    return false;
  }
  say(command);
  installDebianPackages(packages);
  return true;
}

/**
 * Installs Debian packages, and leaves their services stopped and disabled. Requires root.
 *
 * @throws {Error} if apt-get fails
 */
export function installDebianPackages(packages) {
  const quiet = { env: { ...process.env, DEBIAN_FRONTEND: 'noninteractive' } };
  withoutServices(() => {
    run('apt-get', ['update', '-qq'], quiet);
    run('apt-get', ['install', '-y', '-qq', '--no-install-recommends', ...packages], quiet);
  });
}

/**
 * Compile cache folder that all processes share. The cache saves time because the tests start
 * hundreds of processes.
 */
const COMPILE_CACHE = join(process.cwd(), 'node_modules/.cache/weft');

/**
 * Returns the environment for child processes, with the pinned Node first in PATH. Agents of tests,
 * demo and bench ignore the machine's /etc/weft/agent.yaml, which could join them to a real cluster.
 */
export function environment() {
  const path = [
    join(process.cwd(), 'node_modules/node/bin'),
    join(process.cwd(), BIN),
    process.env.PATH ?? '',
    ...EXTRA_PATH,
  ].join(delimiter);
  return { NODE_COMPILE_CACHE: COMPILE_CACHE, ...process.env, PATH: path, WEFT_CONFIG: 'none' };
}

/** Runs a script with the pinned Node, and returns the exit status. */
export function runNode(...args) {
  const { status, error } = spawnSync(PINNED_NODE, args, { stdio: 'inherit', env: environment() });
  if (error !== undefined) throw error;
  return status ?? 1;
}

/**
 * Prints a progress message on standard error. Standard output is reserved for the task's own
 * output.
 */
export function say(text) {
  console.error(`weft: ${text}`);
}

function run(file, args, options = {}) {
  const { status, error } = spawnSync(file, args, {
    stdio: ['ignore', 2, 2],
    env: environment(),
    ...options,
  });
  if (error !== undefined)
    throw new Error(`Cannot run ${file}: ${error.message}`, { cause: error });
  if (status !== 0) throw new Error(`Cannot set up: "${file} ${args.join(' ')}" failed`);
}

function isOnPath(program) {
  const folders = [...(process.env.PATH ?? '').split(delimiter), ...EXTRA_PATH];
  return folders.some((folder) => {
    try {
      accessSync(resolve(folder, program), constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/** Exits with a message if Node is too old for the setup, or if npm is missing. */
export function requireNode() {
  const major = Number(process.versions.node.split('.')[0]);
  if (major < 20) {
    say(`Node ${process.versions.node} is too old to start with: install Node 20 or newer`);
    process.exit(1);
  }
  try {
    execFileSync('npm', ['--version'], { stdio: 'ignore' });
  } catch {
    say('npm is missing: on Debian, apt-get install npm');
    process.exit(1);
  }
}
