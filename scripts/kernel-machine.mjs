// Runs a shell command in a QEMU virtual machine under a Debian kernel: `node
// scripts/kernel-machine.mjs SERIES COMMAND`.
//
// SERIES is a kernel series such as 6.1, or `arm64` for Debian's default kernel on an emulated arm64
// processor. The script prints the command's output and exits with the command's exit code.
//
// The guest sees the host's files, but its writes stay in guest memory and are lost afterward.
// Without hardware virtualization, a command takes about 20 times as long. Set
// `KERNEL_ACCELERATOR=kvm` to use KVM. An arm64 guest has its own /usr, and its own `node` in PATH.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { getCompileCacheDir } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { V8_FLAGS } from '../test/support/lab/tuned-v8.ts';

/**
 * Settings from the environment: the folder of unpacked kernels, which all checkouts share, QEMU's
 * accelerator, and the cores of an x86 guest.
 */
const {
  KERNEL_CACHE = '/var/cache/weft-tests/kernels',
  KERNEL_ACCELERATOR = 'tcg',
  KERNEL_CORES = '2',
} = process.env;
/** Kernel modules that the guest needs to mount the host's files. */
const BOOT_MODULES = ['virtio_pci', '9pnet_virtio', '9p', 'overlay'];
/** Kernel modules that weft and its tests use. The kernel also loads most of them on demand. */
const MODULES = ['tun', 'veth', 'bridge', 'vxlan', 'nf_tables', 'nft_chain_nat', 'nf_conntrack'];
const MEMORY = '4G';
/**
 * Processor without the features that cost QEMU much time. With ERMS and FSRM, the guest copies
 * memory by single bytes. LA57 adds a level to each page walk, and V8's use of PKU flushes the TLB.
 */
const X86_CPU = 'max,erms=off,fsrm=off,la57=off,pku=off';
/**
 * Kernel flags for speed. The guest would otherwise read its clock from an emulated device, and QEMU
 * would translate each library again for every random address.
 */
const FAST_KERNEL = 'mitigations=off tsc=reliable clocksource=tsc norandmaps';

/**
 * Virtual x86-64 machine. `hardware` has QEMU's arguments, which include the serial port for the
 * command's output. `console` and `output` name the guest's serial ports.
 */
const X86_MACHINE = {
  emulator: 'qemu-system-x86_64',
  hardware: [
    '-accel',
    KERNEL_ACCELERATOR,
    '-cpu',
    X86_CPU,
    '-smp',
    KERNEL_CORES,
    '-serial',
    'stdio',
  ],
  console: 'ttyS0',
  output: 'ttyS1',
};
/** Virtual arm64 machine. The board has only one serial port, so the second port is a PCI card. */
const ARM64_MACHINE = {
  emulator: 'qemu-system-aarch64',
  hardware: [
    ...['-accel', 'tcg', '-machine', 'virt', '-cpu', 'neoverse-n1', '-smp', '1'],
    ...['-chardev', 'stdio,id=output', '-device', 'pci-serial,chardev=output'],
  ],
  console: 'ttyAMA0',
  output: 'ttyS0',
};

/**
 * Init script of the guest. The script mounts the host's files under a writable overlay, and runs
 * the `guest` script in that root. The kernel sets `guest` and `usr` from its command line.
 */
const INIT = `#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod "$module"; done
mount -t 9p -o trans=virtio,version=9p2000.L,ro,cache=loose,msize=1048576 files /below
mount -t tmpfs -o size=75% layer /layer
mkdir /layer/files /layer/work
mount -t overlay -o lowerdir=/below,upperdir=/layer/files,workdir=/layer/work root /root
[ -z "$usr" ] || mount --bind "/root$usr" /root/usr
mount --move /proc /root/proc
mount --move /dev /root/dev
mount -t sysfs sys /root/sys
mount -t tmpfs run /root/run
exec switch_root /root /bin/sh "$guest"
`;

/**
 * Returns the script that sets up the guest like a booted Debian system and runs the command. The
 * command writes its output to the guest's second serial port.
 */
const guestScript = ({ release, modules, folder, output }) => `
export HOME=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
mkdir -p /dev/pts /dev/shm /run/netns /lib/modules
mount -t devpts pts /dev/pts
mount -t tmpfs shm /dev/shm
mount -t cgroup2 cgroup2 /sys/fs/cgroup
rm -rf /lib/modules/${release}
ln -s '${modules}' /lib/modules/${release}
ip link set lo up
for module in ${MODULES.join(' ')}; do modprobe -q "$module"; done
stty -F /dev/${output} raw -echo
cd '${process.cwd()}'
sh '${folder}/command' </dev/null >/dev/${output} 2>&1
echo "exit code: $?"
sync
echo o >/proc/sysrq-trigger
sleep 60
`;

/**
 * Returns the commands that give the guest this process's compile cache. Node names the cache's
 * folder after V8's flags, and after the processor's features, on which bytecode does not depend.
 */
function shareCompileCache() {
  if (getCompileCacheDir() === undefined) return '';
  const mounts = [[], V8_FLAGS].map((flags) => {
    const ask = `'${process.execPath}' ${flags.join(' ')} -p 'require("node:module").getCompileCacheDir()'`;
    const folder = execFileSync('sh', ['-c', ask], { encoding: 'utf8' }).trim();
    return `mount --bind '${folder}' "$(${ask})"`;
  });
  return ['export NODE_COMPILE_CACHE=/run/compile-cache', ...mounts].join('\n');
}

/**
 * Finds the newest kernel package of a series.
 *
 * @throws {Error} if APT knows no kernel package of that series
 */
function packageOf(series) {
  const pattern = `^linux-image-${series.replaceAll('.', '\\.')}\\.[0-9.]+.*-amd64$`;
  const found = execFileSync('apt-cache', ['search', '--names-only', pattern], {
    encoding: 'utf8',
  });
  const names = found
    .split('\n')
    .map((line) => line.split(' ')[0])
    .filter((name) => name !== '' && !/-(?:rt|cloud)-/.test(name));
  const byVersion = new Intl.Collator('en', { numeric: true });
  const newest = names.sort(byVersion.compare).at(-1);
  if (newest === undefined) {
    throw new Error(`Cannot find a Linux ${series} among this machine's Debian packages`);
  }
  return newest;
}

/**
 * Downloads and unpacks a kernel and builds its initramfs, unless both are cached. Returns their
 * folder.
 *
 * @param arm64 - Module `arm64-programs.ts`, for an arm64 guest.
 */
function prepareKernel(series, arm64) {
  const folder = join(KERNEL_CACHE, series);
  if (existsSync(folder)) return folder;
  mkdirSync(KERNEL_CACHE, { recursive: true });
  const work = mkdtempSync(join(KERNEL_CACHE, 'new-'));
  const run = (file, args) =>
    execFileSync(file, args, { cwd: work, encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] });
  try {
    chmodSync(work, 0o755);
    if (arm64) arm64.unpackDebian(work);
    else {
      run('apt-get', ['download', packageOf(series)]);
      const [archive] = readdirSync(work);
      run('dpkg-deb', ['--extract', archive, 'kernel']);
      rmSync(join(work, archive));
    }
    const [release] = readdirSync(join(work, 'kernel/lib/modules'));
    run('depmod', ['-b', 'kernel', release]);
    buildInitramfs(work, release, run, join(arm64 ? `${work}/programs` : '/', 'bin/busybox'));
    renameSync(work, folder);
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
  return folder;
}

function buildInitramfs(work, release, run, busybox) {
  const root = join(work, 'initial');
  const folders = ['bin', 'modules', 'proc', 'dev', 'below', 'layer', 'root'];
  for (const name of folders) mkdirSync(join(root, name), { recursive: true });
  copyFileSync(busybox, join(root, 'bin/busybox'));
  const options = ['-S', release, '-d', join(work, 'kernel'), '--show-depends'];
  const files = BOOT_MODULES.flatMap((name) =>
    [...run('modprobe', [...options, name]).matchAll(/^insmod (\S+)/gm)].map(([, file]) => file),
  );
  // The guest loads modules in file name order, so a numeric prefix preserves the dependency order.
  [...new Set(files)].forEach((file, index) => {
    copyFileSync(file, join(root, 'modules', `${10 + index}-${basename(file)}`));
  });
  writeFileSync(join(root, 'init'), INIT, { mode: 0o755 });
  run('sh', ['-c', 'cd initial && find . | cpio --quiet -o -H newc | gzip -1 >../initial.gz']);
  rmSync(root, { recursive: true });
}

/**
 * Runs the command in a virtual machine, and returns its exit code after the machine has powered
 * off.
 */
async function runUnder(series, command) {
  const arm64 = series === 'arm64' ? await import('./arm64-programs.ts') : undefined;
  const { emulator, hardware, output, ...ports } = arm64 ? ARM64_MACHINE : X86_MACHINE;
  const kernel = prepareKernel(series, arm64);
  const [release] = readdirSync(join(kernel, 'kernel/lib/modules'));
  const folder = mkdtempSync(join(tmpdir(), 'weft-kernel-'));
  try {
    writeFileSync(
      join(folder, 'command'),
      `${arm64?.installNode() ?? shareCompileCache()}\n${command}`,
    );
    const modules = join(kernel, 'kernel/lib/modules', release);
    writeFileSync(join(folder, 'guest'), guestScript({ release, modules, folder, output }));
    const console = join(folder, 'console');
    const usr = arm64 ? join(kernel, 'programs/usr') : '';
    const words = `console=${ports.console} quiet panic=-1 guest=${folder}/guest usr=${usr}`;
    const machine = spawn(
      emulator,
      [
        ...['-nodefaults', '-no-reboot', '-display', 'none', '-m', MEMORY],
        ...['-serial', `file:${console}`, ...hardware],
        ...['-kernel', join(kernel, 'kernel/boot', `vmlinuz-${release}`)],
        ...['-initrd', join(kernel, 'initial.gz'), '-append', `${words} ${FAST_KERNEL}`],
        ...[
          '-virtfs',
          'local,path=/,security_model=none,mount_tag=files,readonly=on,multidevs=remap',
        ],
      ],
      { stdio: ['ignore', 'inherit', 'inherit'] },
    );
    for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => machine.kill());
    await once(machine, 'exit');
    const text = readFileSync(console, 'utf8');
    const code = /^exit code: (\d+)/m.exec(text)?.[1];
    if (code === undefined) throw new Error(`The machine stopped early:\n${text.slice(-4_000)}`);
    return Number(code);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

const [series, command] = process.argv.slice(2);
if (series === undefined || command === undefined) {
  console.error('Usage: node scripts/kernel-machine.mjs SERIES COMMAND');
  process.exitCode = 2;
} else {
  process.exitCode = await runUnder(series, command);
}
