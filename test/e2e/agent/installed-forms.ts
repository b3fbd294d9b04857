// Builds and installs each form in which users get weft. All files stay in a temporary folder.
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
const ARCHITECTURE = process.arch === 'x64' ? 'amd64' : process.arch;
/** PATH of a systemd service or a container runtime. */
const SYSTEM_PATH = '/usr/sbin:/usr/bin:/sbin:/bin';

/** Paths of an installed weft. */
export interface Installation {
  readonly weft: string;
  readonly plugin: string;
  /** Folder of `bin/`, `dist/` and `package.json`. */
  readonly home: string;
  /** Folder that must contain every native module of the agent. */
  readonly modules: string;
  /** Node binary that must run the agent. */
  readonly node: string;
  /** Value of PATH for the commands. */
  readonly path: string;
}

/** Packs a copy of the checkout that has an outdated `dist/`, and installs the tarball globally. */
export async function installTarball(folder: string): Promise<Installation> {
  const copy = join(folder, 'checkout');
  await git(folder, 'clone', await commitCheckout(folder), copy);
  symlinkSync(join(ROOT, 'node_modules'), join(copy, 'node_modules'));
  for (const file of ['src/cli/main.js', 'src/cli/outdated.js', 'packages/outdated.deb']) {
    const path = join(copy, 'dist', file);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, 'outdated');
  }
  await run(copy, ['npm', 'pack', '--pack-destination', folder]);
  return await installGlobally(folder, fileIn(folder, '.tgz'));
}

/** Installs the checkout globally from a git URL. */
export async function installFromGit(folder: string): Promise<Installation> {
  return await installGlobally(folder, `git+file://${await commitCheckout(folder)}`);
}

/** Installs the checkout from a git URL as the dependency of a project. */
export async function installDependency(folder: string): Promise<Installation> {
  const url = `git+file://${await commitCheckout(folder)}`;
  writeFileSync(join(folder, 'package.json'), '{}');
  await npmInstall(folder, url);
  return npmInstallation(join(folder, 'node_modules/.bin'), join(folder, 'node_modules'));
}

/** Builds the Debian package and unpacks its files. */
export async function unpackDeb(folder: string): Promise<Installation> {
  await run(folder, ['dpkg-deb', '--extract', await buildForm(folder, 'deb'), '.']);
  return packageInstallation(join(folder, 'usr'));
}

/** Builds the RPM package and unpacks its files. */
export async function unpackRpm(folder: string): Promise<Installation> {
  const script = 'rpm2cpio "$0" | cpio --extract --make-directories --no-absolute-filenames';
  await run(folder, ['sh', '-c', script, await buildForm(folder, 'rpm')]);
  return packageInstallation(join(folder, 'usr'));
}

/** Builds the tar archive and unpacks its files. */
export async function unpackTar(folder: string): Promise<Installation> {
  await run(folder, ['tar', '--strip-components=1', '-xf', await buildForm(folder, 'tar')]);
  return packageInstallation(folder);
}

/** Builds one format of `npm run package` for this machine, and returns the path of the file. */
export async function buildForm(folder: string, format: string): Promise<string> {
  const output = mkdtempSync(join(folder, 'packages-'));
  const flags = ['--fast', '--arch', ARCHITECTURE, '--format', format, '--output', output];
  // The checkout may have no history, or belong to another user, whose history git refuses to read.
  await run(ROOT, [
    'SOURCE_DATE_EPOCH=86400',
    process.execPath,
    'scripts/package/main.ts',
    ...['--package', 'weft', ...flags],
  ]);
  return join(output, readdirSync(output).find((name) => name.startsWith('weft'))!);
}

/** Returns the paths of a package whose `bin/` and `lib/` are in `prefix`. */
export function packageInstallation(prefix: string): Installation {
  const home = join(prefix, 'lib/weft');
  return {
    weft: join(prefix, 'bin/weft'),
    plugin: join(home, 'weft-cni'),
    home,
    modules: join(home, 'node_modules'),
    node: join(home, 'bin/node'),
    path: SYSTEM_PATH,
  };
}

function npmInstallation(bin: string, modules: string): Installation {
  return {
    weft: join(bin, 'weft'),
    plugin: join(bin, 'weft-cni'),
    home: join(modules, 'weft'),
    modules,
    node: process.execPath,
    path: `${dirname(process.execPath)}:${SYSTEM_PATH}`,
  };
}

async function installGlobally(folder: string, spec: string): Promise<Installation> {
  const prefix = join(folder, 'prefix');
  await npmInstall(folder, '--global', '--prefix', prefix, spec);
  return npmInstallation(join(prefix, 'bin'), join(prefix, 'lib/node_modules'));
}

async function npmInstall(folder: string, ...args: readonly string[]): Promise<void> {
  await run(folder, ['npm', 'install', '--prefer-offline', '--no-audit', '--no-fund', ...args]);
}

/**
 * Commits the checkout's current files to a new repository, and returns the repository's path. The
 * checkout may have uncommitted changes or no history.
 */
async function commitCheckout(folder: string): Promise<string> {
  const repository = join(folder, 'weft.git');
  await git(folder, 'init', '--bare', repository);
  // git streams big files into one pack, and a clone searches no deltas for them.
  await git(repository, 'config', 'core.bigFileThreshold', '1');
  await git(repository, 'config', 'core.compression', '0');
  const places = [`--git-dir=${repository}`, `--work-tree=${ROOT}`];
  await git(ROOT, ...places, 'add', '--all');
  const author = ['-c', 'user.name=test', '-c', 'user.email=test@weft.invalid'];
  await git(ROOT, ...places, ...author, 'commit', '--quiet', '--message=test');
  return repository;
}

/** Runs git without the user's settings, and without the variables of a git hook. */
async function git(cwd: string, ...args: readonly string[]): Promise<void> {
  await run(cwd, ['env', '-i', `PATH=${process.env.PATH}`, 'git', ...args]);
}

function fileIn(folder: string, suffix: string): string {
  return join(folder, readdirSync(folder).find((name) => name.endsWith(suffix))!);
}

async function run(cwd: string, command: readonly string[]): Promise<void> {
  // The compile cache is keyed by path, so temporary folders would grow the tests' shared cache.
  const unset = ['-u', 'NODE_OPTIONS', '-u', 'NODE_COMPILE_CACHE'];
  await promisify(execFile)('env', [...unset, ...command], { cwd });
}
