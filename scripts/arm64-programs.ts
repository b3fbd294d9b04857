// Provides the programs of an emulated arm64 machine. None of these programs runs on this host.
import { mkdirSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fetchLocked, fetchNode } from './package/binaries.ts';
import { downloadPackages, mergeUsr } from './package/debian-files.ts';
import { ROOT, run } from './package/files.ts';

/** Debian packages with the kernel, the programs that weft and its tests call, and Node's libraries. */
const PACKAGES = [
  ...['linux-image-arm64', 'busybox-static', 'kmod', 'libc-bin', 'libatomic1', 'libstdc++6'],
  ...['coreutils', 'dash', 'grep', 'sed', 'mount', 'procps', 'util-linux'],
  ...['iproute2', 'nftables', 'bind9-dnsutils'],
];
const KOFFI = '@koromix/koffi-linux-arm64';

/** Unpacks Debian's kernel into `work/kernel`, and the other packages into `work/programs`. */
export function unpackDebian(work: string): void {
  const [apt, kernel, programs] = [join(work, 'apt'), join(work, 'kernel'), join(work, 'programs')];
  mkdirSync(kernel);
  mergeUsr(programs);
  for (const archive of downloadPackages(apt, 'arm64', PACKAGES)) {
    const folder = basename(archive).startsWith('linux-image-') ? kernel : programs;
    const unpack = 'dpkg-deb --fsys-tarfile "$0" | tar --extract --keep-directory-symlink -C "$1"';
    run('sh', ['-c', unpack, archive, folder]);
  }
  rmSync(apt, { recursive: true });
}

/** Fetches the pinned Node and koffi's module. Returns the guest's commands that install both. */
export function installNode(): string {
  return [
    `export PATH='${fetchNode('arm64')}/bin':$PATH`,
    `cp -rT '${fetchLocked(KOFFI)}' '${join(ROOT, 'node_modules', KOFFI)}'`,
  ].join('\n');
}
