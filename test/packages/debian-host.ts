// Lab hosts that boot a clean Debian with systemd, in systemd-nspawn.
import { execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { eventually } from '../support/lab/cluster.ts';
import type { Lab, LabHost } from '../support/lab/lab.ts';

const CACHE = '/var/cache/weft-tests';
/** Packages beyond Debian's base: systemd, weft's dependencies, and the tools of the tests. */
const PACKAGES = 'systemd,systemd-sysv,dbus,iproute2,nftables,libatomic1,procps,busybox,curl';
/** Timeout of a command, such as the installation of a package on a busy machine. */
const COMMAND_TIMEOUT_MS = 300_000;

/** Returns the root of a Debian release without Node. The first call runs debootstrap. */
export function debianRoot(release: string): string {
  const root = join(CACHE, `debian-${release}`);
  if (!existsSync(root)) {
    mkdirSync(CACHE, { recursive: true });
    const partial = mkdtempSync(`${root}-`);
    const args = ['--variant=minbase', `--include=${PACKAGES}`, release, join(partial, 'root')];
    execFileSync('debootstrap', args, { stdio: ['ignore', 2, 2] });
    renameSync(partial, root);
  }
  return join(root, 'root');
}

/** Booted copy of a Debian root, with the network namespace of a lab host. */
export class DebianHost {
  readonly host: LabHost;
  readonly #lab: Lab;
  readonly #initPid: number;
  /** Shuts the system down. */
  readonly powerOff: () => Promise<void>;

  private constructor(lab: Lab, host: LabHost, initPid: number, powerOff: () => Promise<void>) {
    this.#lab = lab;
    this.host = host;
    this.#initPid = initPid;
    this.powerOff = powerOff;
  }

  /** @param shared - Folder that the system sees as `/mnt`, read-only. */
  static async boot(lab: Lab, name: string, image: string, shared: string): Promise<DebianHost> {
    const host = lab.addHost(name);
    const root = join(lab.folder, name);
    await lab.exec(host, ['cp', '-a', '--reflink=auto', image, root], COMMAND_TIMEOUT_MS);
    await lab.exec(host, ['sh', '-c', `echo ${name} > ${root}/etc/hostname`]);
    // Each systemd needs a cgroup tree of its own, and this machine may have no systemd to make one.
    const groups = ownControlGroups().map((group) => join(group, host.netns));
    const enter = groups.map((group) => `mkdir ${group} && echo $$ > ${group}/cgroup.procs`);
    const nspawn = [
      ...['systemd-nspawn', '--boot', '--quiet', '--register=no', '--keep-unit', '-D', root],
      ...[`--machine=${host.netns}`, `--hostname=${name}`, `--bind-ro=${shared}:/mnt`],
      ...[`--network-namespace-path=/run/netns/${host.netns}`, '--console=passive'],
      ...['--capability=CAP_NET_ADMIN,CAP_BPF,CAP_PERFMON', '--system-call-filter=bpf pidfd_getfd'],
    ];
    const command = ['sh', '-ec', `${enter.join('; ')}; exec "$@"`, 'sh', ...nspawn];
    // Only the settings of the host's own network namespaces become writable.
    const env = { ...process.env, SYSTEMD_NSPAWN_API_VFS_WRITABLE: 'network' };
    // The system must not share this process's standard output, which carries the test's results.
    const child = lab.spawn(host, command, { env });
    for (const stream of [child.stdout, child.stderr]) stream?.pipe(process.stderr, { end: false });
    // This hook runs after the lab has killed its processes, also after a failure.
    process.once('exit', () => spawnSync('find', [...groups, '-depth', '-type', 'd', '-delete']));
    const exited = once(child, 'exit');
    const findInit = async () => lab.pids(host).find((pid) => commandOf(pid) === 'systemd');
    const booted = new DebianHost(
      lab,
      host,
      await eventually('systemd runs', findInit),
      async () => {
        child.kill('SIGTERM');
        await exited;
      },
    );
    const state = () => booted.sh('systemctl is-system-running --wait || true');
    const isUp = async () => /^(running|degraded)/.test(await state()) || undefined;
    await eventually(`${name} has booted`, isUp, COMMAND_TIMEOUT_MS);
    return booted;
  }

  /**
   * Runs a shell script as root, and returns its standard output and standard error.
   *
   * @throws {Error} if a command of the script fails
   */
  async sh(script: string): Promise<string> {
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

/** Returns this process's cgroup in each hierarchy that systemd manages. */
function ownControlGroups(): string[] {
  const lines = readFileSync('/proc/self/cgroup', 'utf8');
  const isUnified = existsSync('/sys/fs/cgroup/cgroup.procs');
  return [...lines.matchAll(/^\d+:(name=systemd)?:(.*)$/gm)].map(([, named, path]) => {
    const hierarchy = named === undefined ? 'unified' : 'systemd';
    return join('/sys/fs/cgroup', isUnified ? '' : hierarchy, path!);
  });
}

function commandOf(pid: number): string | undefined {
  try {
    return readFileSync(`/proc/${pid}/comm`, 'utf8').trim();
  } catch {
    return undefined; // The process has exited.
  }
}
