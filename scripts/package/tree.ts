// Stages the files that every package format installs.
import { chmodSync, cpSync, mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { ARCHITECTURES, type Architecture, fetchLocked, fetchNode } from './binaries.ts';
import { link, MANIFEST, normalizeTree, put, ROOT, readSource, run } from './files.ts';

/** Input of a package format. */
export interface PackageJob {
  /** Folder with the package's files, as from {@link stageTree}. A format must not change the folder. */
  readonly tree: string;
  readonly architecture: Architecture;
  /** Empty folder for the format's temporary files. */
  readonly work: string;
  /** Folder for the finished package. */
  readonly output: string;
  /** True to compress cheaply. */
  readonly isFast: boolean;
}

/** Path of each shell's completion script, below `usr/share`. */
const COMPLETIONS = {
  bash: 'bash-completion/completions/weft',
  zsh: 'zsh/site-functions/_weft',
  fish: 'fish/vendor_completions.d/weft.fish',
};
/** Installed path of each file in `packaging/` that configures the host. */
const HOST_FILES = {
  'agent.yaml': 'etc/weft/agent.yaml',
  'weft.service': 'usr/lib/systemd/system/weft.service',
  'weft-shutdown.service': 'usr/lib/systemd/system/weft-shutdown.service',
  'container-scopes.conf': 'usr/lib/systemd/system/docker-.scope.d/weft.conf',
  'interfaces/00-weft.link': 'usr/lib/systemd/network/00-weft.link',
  'interfaces/00-weft.network': 'usr/lib/systemd/network/00-weft.network',
  'interfaces/85-weft.rules': 'usr/lib/udev/rules.d/85-weft.rules',
  'firewall/weft.ufw': 'etc/ufw/applications.d/weft',
  'firewall/weft-service.xml': 'usr/lib/firewalld/services/weft.xml',
  'firewall/weft-zone.xml': 'usr/lib/firewalld/zones/weft.xml',
};
/** Files of the package `koffi`, as ES module and as CommonJS. The others are C++ sources. */
const KOFFI_FILES = [
  'package.json',
  ...['index', 'src/koffi/index', 'src/koffi/src/static'].flatMap((name) => [
    `${name}.js`,
    `${name}.cjs`,
  ]),
];

/**
 * Fills `tree` with an installation of weft, as `usr/` and `etc/`. All links are relative, and
 * all modes and times are reproducible.
 *
 * Every executable is in a folder `bin`, where SELinux gives it the type `bin_t`. With `lib_t`, the
 * agent would stay in systemd's domain, which forbids V8's executable memory and TUN devices.
 */
export function stageTree(tree: string, architecture: Architecture): void {
  const home = join(tree, 'usr/lib/weft');
  stageProgram(home);
  stageShellFiles(join(tree, 'usr/share'), home);
  stageManualPages(join(tree, 'usr/share/man'));
  stageBinaries(home, architecture);
  stageDocuments(join(tree, 'usr/share/doc/weft'), home, architecture);
  // Units and CNI links name these paths.
  for (const name of ['weft', 'weft-cni', 'node']) link(join(home, name), `bin/${name}`);
  link(join(tree, 'usr/bin/weft'), '../lib/weft/bin/weft');
  link(join(tree, 'usr/libexec/cni/weft-cni'), '../../lib/weft/bin/weft-cni');
  link(join(tree, 'usr/libexec/netavark/weft'), '../../lib/weft/bin/weft-cni');
  for (const [file, path] of Object.entries(HOST_FILES))
    copy(`packaging/${file}`, join(tree, path));
  normalizeTree(tree);
}

/** Copies the staged tree for a format that changes the tree. */
export function copyTree(tree: string, copy: string): void {
  run('cp', ['--archive', '--reflink=auto', '--no-target-directory', tree, copy]);
}

function stageProgram(home: string): void {
  run(process.execPath, ['scripts/build.mjs', join(home, 'dist')]);
  copy('api', join(home, 'api'));
  for (const name of readdirSync(join(ROOT, 'bin'))) {
    // Only launcher.sh starts these files, so that no other Node runs them.
    put(join(home, 'bin', name), readSource(`bin/${name}`).replace(/^#!.*\n/, ''));
  }
  const { version, license } = MANIFEST;
  const manifest = { name: 'weft', version, license, type: 'module' };
  put(join(home, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
  for (const name of ['weft', 'weft-cni']) {
    put(join(home, 'bin', name), readSource('packaging/launcher.sh'), 0o755);
  }
}

function stageBinaries(home: string, architecture: Architecture): void {
  const { npm, gnu } = ARCHITECTURES[architecture];
  const strip = (from: string, to: string): void => {
    mkdirSync(dirname(to), { recursive: true });
    run(`${gnu}-linux-gnu-strip`, ['--strip-unneeded', '-o', to, from]);
  };
  strip(join(fetchNode(architecture), 'bin/node'), join(home, 'bin/node'));
  for (const file of KOFFI_FILES) {
    copy(`node_modules/koffi/${file}`, join(home, 'node_modules/koffi', file));
  }
  const name = `@koromix/koffi-linux-${npm}`;
  const [from, to] = [fetchLocked(name), join(home, 'node_modules', name)];
  for (const file of ['package.json', 'index.js']) cpSync(join(from, file), join(to, file));
  // The npm package also has a module for musl, on which this Node does not run.
  const native = `linux_${npm}/koffi.node`;
  strip(join(from, native), join(to, native));
  chmodSync(join(to, native), 0o644);
}

function stageShellFiles(share: string, home: string): void {
  for (const [shell, path] of Object.entries(COMPLETIONS)) {
    const args = [join(home, 'bin/weft.mjs'), 'completion', shell];
    put(
      join(share, path),
      run(process.execPath, args, { env: { NODE_DISABLE_COMPILE_CACHE: '1' } }),
    );
  }
}

function stageManualPages(folder: string): void {
  run(process.execPath, ['scripts/package/manual-pages.ts', folder]);
  run('gzip', ['--recursive', '--best', '--no-name', folder]);
}

function stageDocuments(folder: string, home: string, architecture: Architecture): void {
  for (const path of ['README.md', 'CHANGELOG.md', 'LICENSE', 'docs', 'deploy']) {
    copy(path, join(folder, path));
  }
  const notices = [
    `== Node.js ${MANIFEST.devDependencies.node}`,
    readFileSync(join(fetchNode(architecture), 'LICENSE'), 'utf8'),
    '== koffi',
    readSource('node_modules/koffi/LICENSE.txt'),
    readFileSync(join(home, 'dist/src/LICENSES.txt'), 'utf8'),
  ];
  put(join(folder, 'THIRD-PARTY-LICENSES'), notices.join('\n\n'));
}

function copy(source: string, to: string): void {
  cpSync(join(ROOT, source), to, { recursive: true });
}
