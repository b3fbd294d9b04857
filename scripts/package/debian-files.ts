// Copies single programs out of Debian's packages, for any architecture and without root.
import { lstatSync, mkdirSync, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { ARCHITECTURES, type Architecture } from './binaries.ts';
import { link, put, run } from './files.ts';

/** Top-level folders that are links into /usr. Debian 12 still packages files in both places. */
const MERGED_FOLDERS = ['bin', 'sbin', 'lib', 'lib64'];

/** File of an unpacked Debian package. */
interface PackagedFile {
  /** Path of the package's archive. */
  readonly archive: string;
  /** Path of the unpacked file. */
  readonly source: string;
}

/** Root file system that holds selected files of Debian packages, with the libraries they load. */
export class DebianRoot {
  readonly #root: string;
  readonly #triplet: string;
  /** Files of the downloaded packages, by absolute path. */
  readonly #files = new Map<string, PackagedFile>();
  readonly #added = new Set<string>();
  readonly #credited = new Set<string>();

  /** @param archives - Packages from {@link downloadPackages}. Each is unpacked beside itself. */
  constructor(root: string, architecture: Architecture, archives: readonly string[]) {
    this.#root = root;
    this.#triplet = `${ARCHITECTURES[architecture].gnu}-linux-gnu`;
    for (const archive of archives) {
      const folder = `${archive}.files`;
      run('dpkg-deb', ['--extract', archive, folder]);
      const paths = run('find', [folder, '!', '-type', 'd', '-printf', '/%P\\n']);
      for (const path of paths.trim().split('\n')) {
        this.#files.set(merged(path), { archive, source: join(folder, path) });
      }
    }
    mergeUsr(root);
  }

  /** Lists the packaged files whose absolute paths match `pattern`. */
  find(pattern: RegExp): string[] {
    return [...this.#files.keys()].filter((path) => pattern.test(path));
  }

  /**
   * Adds a file with its link target, its libraries, and its package's copyright and description.
   *
   * @throws {Error} if no downloaded package has one of these files
   */
  add(path: string): void {
    if (this.#added.has(path)) return;
    this.#added.add(path);
    const file = this.#files.get(path);
    if (file === undefined) {
      throw new Error(`Cannot build the image: expected ${path} in a downloaded Debian package`);
    }
    const stats = lstatSync(file.source);
    if (stats.isSymbolicLink()) {
      link(join(this.#root, path), readlinkSync(file.source));
      const target = merged(resolve(dirname(path), readlinkSync(file.source)));
      // The documents of a package may be a link to the folder of another package.
      this.add(dirname(path) === '/usr/share/doc' ? `${target}/copyright` : target);
    } else {
      put(join(this.#root, path), readFileSync(file.source), stats.mode);
      this.addLibrariesOf(file.source);
    }
    this.#credit(file.archive);
  }

  /** Adds the dynamic linker and the libraries that a file needs, if the file is an ELF file. */
  addLibrariesOf(file: string): void {
    if (readFileSync(file).toString('latin1', 0, 4) !== '\x7fELF') return;
    const headers = run(`${this.#triplet}-readelf`, ['--dynamic', '--segments', file], {
      env: { LC_ALL: 'C' },
    });
    for (const [, name = ''] of headers.matchAll(/(?:Shared library: \[|interpreter: )(.+)\]/g)) {
      this.add(merged(resolve('/usr/lib', this.#triplet, name)));
    }
  }

  /** Records a package in `status.d`, where scanners look in an image without dpkg. */
  #credit(archive: string): void {
    if (this.#credited.has(archive)) return;
    this.#credited.add(archive);
    const [name = ''] = basename(archive).split('_');
    const control = run('dpkg-deb', ['--field', archive]);
    const status = control.replace('\n', '\nStatus: install ok installed\n');
    put(join(this.#root, 'var/lib/dpkg/status.d', name), status);
    const documents = `/usr/share/doc/${name}`;
    this.add(this.#files.has(documents) ? documents : `${documents}/copyright`);
  }
}

/**
 * Downloads packages and their dependencies from this machine's apt sources.
 *
 * @param settings - Further settings of apt, such as other sources.
 * @returns the paths of the archives
 */
export function downloadPackages(
  folder: string,
  architecture: Architecture,
  names: readonly string[],
  settings: readonly string[] = [],
): string[] {
  const target = [`APT::Architecture=${architecture}`, `APT::Architectures=${architecture}`];
  const apt = privateApt(folder, [...target, ...settings]);
  apt('install', '--download-only', '--no-install-recommends', '--yes', ...names);
  const archives = join(folder, 'archives');
  return readdirSync(archives)
    .filter((name) => name.endsWith('.deb'))
    .sort()
    .map((name) => join(archives, name));
}

/**
 * Fetches the package lists, and returns a function that runs apt-get in `folder`. apt verifies the
 * signatures. It keeps its state in that folder, so the machine's own state stays unchanged.
 *
 * @param folder - Absolute path.
 */
export function privateApt(
  folder: string,
  settings: readonly string[],
): (...args: string[]) => string {
  for (const name of ['archives', 'lists']) {
    mkdirSync(join(folder, name, 'partial'), { recursive: true });
  }
  put(join(folder, 'status'), '');
  // The machine's hooks would act on the machine's own state.
  const hooks = ['Pre-Invoke', 'Post-Invoke', 'Post-Invoke-Success'];
  put(join(folder, 'apt.conf'), hooks.map((hook) => `#clear APT::Update::${hook};\n`).join(''));
  const options = [
    `Dir::State=${folder}`,
    `Dir::State::status=${folder}/status`,
    `Dir::Cache=${folder}`,
    ...settings,
    'Acquire::Languages=none',
    'Acquire::Retries=3',
  ].map((option) => `--option=${option}`);
  const apt = (...args: string[]) =>
    run('apt-get', [`--config-file=${folder}/apt.conf`, ...options, ...args], { cwd: folder });
  apt('update');
  return apt;
}

/** Creates the top-level links of a root file system with a merged /usr. */
export function mergeUsr(root: string): void {
  for (const name of MERGED_FOLDERS) {
    mkdirSync(join(root, 'usr', name), { recursive: true });
    link(join(root, name), `usr/${name}`);
  }
}

/** Returns a path as it is on a system with a merged /usr. */
function merged(path: string): string {
  return MERGED_FOLDERS.includes(path.split('/')[1] ?? '') ? `/usr${path}` : path;
}
