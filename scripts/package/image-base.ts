// Stages the lower layer of the container image: the parts of Debian that the agent needs.
import { chmodSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { DebianRoot, downloadPackages } from './debian-files.ts';
import { link, listTree, normalizeTree, put, readSource } from './files.ts';
import type { PackageJob } from './tree.ts';

/** Programs of the image, by Debian package. `ls`, `sleep` and `test` serve probes and operators. */
const PROGRAMS: Record<string, readonly string[]> = {
  coreutils: 'cat env id ls mkdir mv readlink rm sleep test timeout true'.split(' '),
  dash: ['sh'],
  iproute2: ['ip'],
  iptables: ['iptables-nft', 'ip6tables-nft', 'iptables-legacy', 'ip6tables-legacy'],
  'libc-bin': ['getent'],
  mount: ['mount', 'umount'],
  nftables: ['nft'],
  'util-linux': ['fallocate', 'nsenter', 'prlimit', 'setpriv', 'setsid'],
};
/** Packages with data files, and with the libraries of Node. */
const OTHER_PACKAGES = ['base-files', 'netbase', 'libatomic1', 'libstdc++6'];
/** Patterns of the files that programs open at run time. */
const DATA_FILES = [
  /^\/etc\/(os-release|debian_version|protocols|services)$/,
  /^\/(etc|usr\/share)\/iproute2\//,
  /\/xtables\/libxt_standard\.so$/,
  // The copyright files refer to these texts.
  /^\/usr\/share\/common-licenses\//,
];
/** Files that Debian's installation scripts would create. */
const SETTINGS = {
  passwd: 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/nonexistent:/bin/false\n',
  group: 'root:x:0:\nnogroup:x:65534:\n',
  'nsswitch.conf': 'passwd: files\ngroup: files\nhosts: files dns\n',
};

/** Fills `root` with the programs that the agent runs, and with the libraries of the staged tree. */
export function stageImageBase(root: string, { tree, architecture, work }: PackageJob): void {
  const packages = [...Object.keys(PROGRAMS), ...OTHER_PACKAGES];
  const archives = downloadPackages(join(work, 'apt'), architecture, packages);
  const debian = new DebianRoot(root, architecture, archives);
  for (const name of Object.values(PROGRAMS).flat()) {
    const [path = `/usr/bin/${name}`] = debian.find(new RegExp(`^/usr/s?bin/${name}$`)).sort();
    debian.add(path);
  }
  for (const path of DATA_FILES.flatMap((pattern) => debian.find(pattern))) debian.add(path);
  for (const path of listTree(tree).filter((entry) => /\/bin\/node$|\.node$/.test(entry))) {
    debian.addLibrariesOf(join(tree, path));
  }
  for (const name of ['iptables', 'ip6tables']) {
    put(join(root, 'usr/sbin', name), readSource('packaging/image/iptables.sh'), 0o755);
  }
  for (const [name, text] of Object.entries(SETTINGS)) put(join(root, 'etc', name), text);
  for (const name of ['dev', 'proc', 'root', 'run', 'sys', 'tmp']) mkdirSync(join(root, name));
  // Runtimes name their network namespaces by this path.
  link(join(root, 'var/run'), '../run');
  normalizeTree(root);
  chmodSync(join(root, 'tmp'), 0o1777);
}
