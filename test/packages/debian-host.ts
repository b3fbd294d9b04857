// Lab hosts that boot a clean Debian with systemd, in systemd-nspawn.
import { type ChildProcess, execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { eventually } from '../support/lab/cluster.ts';
import { resetHost } from '../support/lab/host-reset.ts';
import type { Lab, LabHost } from '../support/lab/lab.ts';
import { uniqueHex } from '../support/unique.ts';

const CACHE = '/var/cache/weft-tests';
/** Packages beyond Debian's base: systemd, weft's dependencies, and the tools of the tests. */
const PACKAGES = 'systemd,systemd-sysv,dbus,iproute2,nftables,libatomic1,procps,busybox,curl';
/** Timeout of a command, such as the installation of a package on a busy machine. */
const COMMAND_TIMEOUT_MS = 300_000;
const DEADLINE_MS = 180_000;
/** Exit code of systemd-nspawn after a reboot of its system. */
const REBOOTED = 133;
/**
 * Settings of Docker's unit. Containers are scopes, as on current hosts. Of cgroup v1's controllers,
 * which are read-only, the engine keeps the two in which the system has a group of its own.
 */
const DOCKER_UNIT = `[Service]
Environment="DOCKER_OPTS=--exec-opt native.cgroupdriver=systemd"
ExecStartPre=/bin/sh -c 'for path in $$(findmnt -lno TARGET -t cgroup); do case $$path in \
  */systemd) ;; */devices|*/freezer) mount -o remount,bind,rw $$path ;; *) umount --lazy $$path ;; esac; done'
`;

/** Cgroups of all boots in this process. */
const usedGroups: string[] = [];

/** Script that builds the image `box`. Its database needs longer to stop than Docker's default of 10 s. */
export const BUILD_IMAGE = `mkdir -p /tmp/box/bin /tmp/box/www && cd /tmp/box
  cp -L --parents $(ldd /bin/busybox | grep -o '/[^ ]*') /bin/busybox .
  for name in sh httpd sleep; do ln -s busybox bin/$name; done
  echo '{"version":"1"}' >www/index.html
  echo 'trap "exit 0" TERM; httpd -f -h /www & wait' >web
  echo 'trap "sleep 12; echo stop >>/data/log; exit 0" TERM; echo start >>/data/log; sleep 1d & wait' >db
  tar -c . | docker import - box`;

/** Returns the root of a Debian release without Node. The first call runs debootstrap. */
export function debianRoot(release: string, extras: readonly string[] = []): string {
  const root = join(CACHE, [`debian-${release}`, ...extras].join('+'));
  if (!existsSync(root)) {
    mkdirSync(CACHE, { recursive: true });
    const partial = mkdtempSync(`${root}-`);
    const include = `--include=${[PACKAGES, ...extras].join()}`;
    const args = ['--variant=minbase', include, release, join(partial, 'root')];
    execFileSync('debootstrap', args, { stdio: ['ignore', 2, 2] });
    renameSync(partial, root);
  }
  return join(root, 'root');
}

/** Builds Debian packages of a checkout for this machine. */
export function buildPackage(checkout: string, output: string, names = ['weft']): void {
  const arch = process.arch === 'x64' ? 'amd64' : 'arm64';
  const flags = ['--arch', arch, '--format', 'deb', '--fast', '--output', output];
  execFileSync(process.execPath, ['scripts/package/main.ts', ...flags, '--package', ...names], {
    cwd: checkout,
    env: {
      ...process.env,
      NODE_OPTIONS: '',
      SOURCE_DATE_EPOCH: String(Math.floor(Date.now() / 1000)),
    },
  });
}

/** Booted copy of a Debian root, with the network namespace of a lab host. */
export class DebianHost {
  readonly host: LabHost;
  readonly #lab: Lab;
  readonly #root: string;
  readonly #shared: string;
  #initPid = 0;
  #nspawn: { readonly child: ChildProcess; readonly exited: Promise<unknown[]> } | undefined;

  private constructor(lab: Lab, host: LabHost, root: string, shared: string) {
    this.#lab = lab;
    this.host = host;
    this.#root = root;
    this.#shared = shared;
  }

  /** @param shared - Folder that the system sees as `/mnt`, read-only. */
  static async boot(lab: Lab, name: string, image: string, shared: string): Promise<DebianHost> {
    return await DebianHost.bootOn(lab, lab.addHost(name), image, shared);
  }

  /**
   * Boots a fresh system with the name and the address of a lab host, which must run no other.
   *
   * @param diskSize - Size of an ext4 file system for the root. By default, it shares the machine's.
   */
  static async bootOn(
    lab: Lab,
    host: LabHost,
    image: string,
    shared: string,
    diskSize?: string,
  ): Promise<DebianHost> {
    const root = mkdtempSync(join(lab.folder, `${host.name}-`));
    if (diskSize !== undefined) {
      execFileSync('mkfs.ext4', ['-q', `${root}.ext4`, diskSize]);
      execFileSync('mount', ['-o', 'loop', `${root}.ext4`, root]);
    }
    await lab.exec(host, ['cp', '-aT', '--reflink=auto', image, root], COMMAND_TIMEOUT_MS);
    writeFileSync(join(root, 'etc/hostname'), `${host.name}\n`);
    writeFileSync(join(root, 'etc/machine-id'), `${uniqueHex(16)}\n`);
    const dropIns = join(root, 'etc/systemd/system/docker.service.d');
    mkdirSync(dropIns);
    writeFileSync(join(dropIns, 'lab.conf'), DOCKER_UNIT);
    const booted = new DebianHost(lab, host, root, shared);
    await booted.powerOn();
    return booted;
  }

  /** Shuts the system down. */
  async powerOff(): Promise<void> {
    this.#nspawn?.child.kill('SIGTERM');
    await this.#nspawn?.exited;
  }

  /** Ends a running system at once, and without a last packet. */
  async cutPower(): Promise<void> {
    if (!this.#isOn) return;
    this.#lab.setLink(this.host, false);
    process.kill(this.#initPid, 'SIGKILL');
    await this.#nspawn?.exited;
    this.#reset();
  }

  /** Runs `reboot` in the system, and boots it with a new network stack after `whileOff`. */
  async reboot(whileOff?: () => Promise<unknown>): Promise<void> {
    await this.sh('systemd-run --no-block reboot');
    await this.finishReboot(whileOff);
  }

  /** Like {@link reboot}, for a system that has already got the command. */
  async finishReboot(whileOff?: () => Promise<unknown>): Promise<void> {
    const [code] = (await this.#nspawn?.exited) ?? [];
    if (code !== REBOOTED) throw new Error(`${this.host.name} has ended with ${code}`);
    this.#lab.setLink(this.host, false);
    this.#reset();
    await whileOff?.();
    await this.powerOn();
  }

  /** Returns the path at which this machine has a file of the system. */
  pathOf(path: string): string {
    return join(this.#root, path);
  }

  get #isOn(): boolean {
    return this.#nspawn?.child.exitCode === null && this.#nspawn.child.signalCode === null;
  }

  #reset(): void {
    resetHost(this.#lab, { host: this.host, runDirectory: this.pathOf('run') });
  }

  /** Repeats a script until it succeeds, and returns its output. */
  until(script: string): Promise<string> {
    const attempt = () => this.sh(script).catch(() => undefined);
    return eventually(script, attempt, DEADLINE_MS);
  }

  /** Boots the system, and waits until its units have started. */
  async powerOn(): Promise<void> {
    const [lab, host, root, shared] = [this.#lab, this.host, this.#root, this.#shared];
    const { name } = host;
    lab.setLink(host, true);
    // Each systemd needs a cgroup tree of its own, and this machine may have no systemd to make one.
    const boot = `${host.netns}-${uniqueHex(3)}`;
    const groups = ownControlGroups().map((group) => join(group, boot));
    const enter = groups.map((group) => `mkdir ${group} && echo $$ > ${group}/cgroup.procs`);
    const nspawn = [
      ...['systemd-nspawn', '--boot', '--quiet', '--register=no', '--keep-unit', '-D', root],
      ...[`--machine=${host.netns}`, `--hostname=${name}`, `--bind-ro=${shared}:/mnt`],
      `--network-namespace-path=/run/netns/${host.netns}`,
      '--console=read-only', // A console that nobody reads fills up, and blocks systemd.
      ...[
        '--capability=CAP_NET_ADMIN,CAP_BPF,CAP_PERFMON,CAP_IPC_LOCK',
        '--system-call-filter=bpf pidfd_getfd @keyring',
      ],
    ];
    const command = ['sh', '-ec', `${enter.join('; ')}; exec "$@"`, 'sh', ...nspawn];
    // Only the settings of the host's own network namespaces become writable.
    const env = { ...process.env, SYSTEMD_NSPAWN_API_VFS_WRITABLE: 'network' };
    // The system must not share this process's standard output, which carries the test's results.
    const child = lab.spawn(host, command, { env });
    for (const stream of [child.stdout, child.stderr]) stream?.pipe(process.stderr, { end: false });
    if (usedGroups.length === 0) process.once('exit', removeUsedGroups);
    usedGroups.push(...groups);
    this.#nspawn = { child, exited: once(child, 'exit') };
    const findInit = async () => lab.pids(host).find((pid) => commandOf(pid) === 'systemd');
    this.#initPid = await eventually('systemd runs', findInit);
    const state = () => this.sh('systemctl is-system-running --wait || true');
    const isUp = async () => /^(running|degraded)/.test(await state()) || undefined;
    await eventually(`${name} has booted`, isUp, COMMAND_TIMEOUT_MS);
  }

  /**
   * Runs a shell script as root, and returns its standard output and standard error.
   *
   * @throws {Error} if a command of the script fails
   */
  async sh(script: string): Promise<string> {
    // Another process may have the ID of a former init.
    if (!this.#isOn) throw new Error(`Cannot run "${script}" on ${this.host.name}: it is off`);
    const command = [
      ...['nsenter', '--all', '--target', String(this.#initPid), 'env', '-i', 'HOME=/root'],
      ...['PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', 'DEBIAN_FRONTEND=noninteractive'],
      ...['sh', '-ec', `exec 2>&1 </dev/null\n${script}`],
    ];
    const { stdout } = await this.#lab
      .exec(this.host, command, COMMAND_TIMEOUT_MS)
      .catch((cause) => {
        throw new Error(`Cannot run "${script}" on ${this.host.name}: ${cause.stdout}`, { cause });
      });
    return stdout;
  }
}

/** Runs after the lab has killed its processes, also after a failure. */
function removeUsedGroups(): void {
  spawnSync('find', [...usedGroups, '-depth', '-type', 'd', '-delete']);
}

/** Returns this process's cgroup in each hierarchy that systemd or Docker needs. */
function ownControlGroups(): string[] {
  const lines = readFileSync('/proc/self/cgroup', 'utf8');
  const isUnified = existsSync('/sys/fs/cgroup/cgroup.procs');
  return [...lines.matchAll(/^\d+:(?:name=)?(systemd|devices|freezer)?:(.*)$/gm)].map(
    ([, hierarchy = 'unified', path]) => {
      return join('/sys/fs/cgroup', isUnified ? '' : hierarchy, path!);
    },
  );
}

function commandOf(pid: number): string | undefined {
  try {
    return readFileSync(`/proc/${pid}/comm`, 'utf8').trim();
  } catch {
    return undefined; // The process has exited.
  }
}
