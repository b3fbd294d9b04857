// File operations and facts of the checkout that all package formats share.
import { execFileSync } from 'node:child_process';
import {
  chmodSync,
  lstatSync,
  lutimesSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** Root of the checkout. */
export const ROOT: string = fileURLToPath(new URL('../..', import.meta.url));

/** Fields of package.json that the packages repeat. */
export const MANIFEST: {
  readonly version: string;
  readonly license: string;
  readonly devDependencies: { readonly node: string };
} = JSON.parse(readSource('package.json'));

/** Version in the syntax of dpkg and rpm, where a tilde marks a prerelease. */
export const SYSTEM_VERSION: string = MANIFEST.version.replaceAll('-', '~');
/** Name and address of the builder. dpkg and rpm's changelog require both. */
export const PACKAGER: string = `${process.env.DEBFULLNAME ?? 'weft'} <${process.env.DEBEMAIL ?? 'weft@packages.invalid'}>`;

/** Reads a text file of the checkout. */
export function readSource(path: string): string {
  return readFileSync(join(ROOT, path), 'utf8');
}

/**
 * Runs a program and returns its standard output.
 *
 * @throws {Error} if the program fails; the message includes the program's standard error
 */
export function run(
  program: string,
  args: readonly string[],
  options: { cwd?: string; env?: NodeJS.ProcessEnv } = {},
): string {
  const env = { ...process.env, ...options.env };
  return execFileSync(program, args, {
    cwd: ROOT,
    ...options,
    env,
    encoding: 'utf8',
    stdio: 'pipe',
  });
}

/**
 * Returns the time of all packaged files: `SOURCE_DATE_EPOCH`, or else the time of the last commit.
 *
 * @throws {Error} if the variable is invalid, or is missing outside a git repository
 */
export function sourceDateSeconds(): number {
  const text = process.env.SOURCE_DATE_EPOCH ?? lastCommitSeconds();
  if (/^\d+$/.test(text)) return Number(text);
  throw new Error(
    `Cannot use SOURCE_DATE_EPOCH ${JSON.stringify(text)}: expected seconds since 1970`,
  );
}

function lastCommitSeconds(): string {
  try {
    return run('git', ['log', '-1', '--format=%ct']).trim();
  } catch (cause) {
    throw new Error('Cannot date the files: expected a git checkout, or SOURCE_DATE_EPOCH', {
      cause,
    });
  }
}

/** Writes a file, and creates its folder. */
export function put(path: string, content: string | Uint8Array, mode = 0o644): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content, { mode });
}

/** Creates a symbolic link, and its folder. */
export function link(path: string, target: string): void {
  mkdirSync(dirname(path), { recursive: true });
  symlinkSync(target, path);
}

/** Lists everything below a folder, as sorted relative paths. */
export function listTree(folder: string): string[] {
  return readdirSync(folder, { recursive: true, encoding: 'utf8' }).sort();
}

/** Gives a tree modes and times that depend on neither the umask nor the clock. */
export function normalizeTree(folder: string): void {
  const seconds = sourceDateSeconds();
  for (const path of [folder, ...listTree(folder).map((entry) => join(folder, entry))]) {
    const stats = lstatSync(path);
    if (!stats.isSymbolicLink()) chmodSync(path, stats.mode & 0o100 ? 0o755 : 0o644);
    lutimesSync(path, seconds, seconds);
  }
}

/** Reads a file of `packaging/`. Replaces each line `#INCLUDE NAME` with that scriptlet. */
export function readWithScriptlets(path: string): string {
  return readSource(`packaging/${path}`).replace(/^#INCLUDE (\S+)\n/gm, (_, name) =>
    readSource(`packaging/scriptlets/${name}`),
  );
}
