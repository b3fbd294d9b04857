import { execFile } from 'node:child_process';
import { cpSync, existsSync, globSync, mkdirSync, rmSync, symlinkSync } from 'node:fs';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import { releaseCommits } from '../scripts/release-commits.ts';

const ROOT = new URL('..', import.meta.url).pathname;

/** Name of the peer that `--baseline` selects. */
export const BASELINE = 'baseline';

/** Builds the current checkout with {@link buildCheckout}. */
export async function buildPackage(): Promise<string> {
  return await buildCheckout();
}

/**
 * Builds a commit of this repository with {@link buildCheckout}, using the installed packages.
 *
 * @param name - Name of a release, or any name that git has for a commit.
 * @throws {Error} if the repository lacks the commit
 */
export async function buildCommit(name: string): Promise<string> {
  const commit = releaseCommits().get(name) ?? name;
  const root = `${ROOT}dist/baseline`;
  const archive = `${root}/sources.tar`;
  rmSync(root, { recursive: true, force: true });
  mkdirSync(root, { recursive: true });
  const exec = promisify(execFile);
  await exec('git', ['-C', ROOT, 'archive', '-o', archive, '--end-of-options', commit]);
  // Biome refuses to run in a checkout that contains a second configuration.
  await exec('tar', ['-x', '-f', archive, '-C', root, '--exclude=test', '--exclude=biome.json']);
  symlinkSync(`${ROOT}node_modules`, `${root}/node_modules`);
  return await buildCheckout(root);
}

/**
 * Builds weft in the form that npm installs.
 *
 * An agent that runs from source loads the type-stripping compiler into each thread until the
 * compile cache is complete. An installed package never has that memory cost.
 *
 * @param checkout - Root of a checkout with its packages installed.
 * @returns the path of the built `weft.mjs`
 * @throws {Error} with the compiler's output if the build fails
 */
export async function buildCheckout(checkout: string = ROOT): Promise<string> {
  const root = resolve(checkout);
  if (!existsSync(`${root}/node_modules/.bin/tsc`)) {
    throw new Error(`Cannot build weft in ${root}: expected a checkout after "npm ci"`);
  }
  // Reuse one folder. The compile cache is keyed by path, so a new folder per run would grow the
  // cache.
  const folder = `${root}/dist/package`;
  mkdirSync(folder, { recursive: true });
  for (const name of ['bin', 'api'])
    cpSync(`${root}/${name}`, `${folder}/${name}`, { recursive: true });
  cpSync(`${root}/package.json`, `${folder}/package.json`);
  const modules = `${folder}/node_modules`;
  if (!existsSync(modules)) symlinkSync(`${root}/node_modules`, modules);
  await promisify(execFile)(process.execPath, buildCommand(root, `${folder}/dist`)).catch(
    (error: Error & { readonly stdout?: string }) => {
      throw new Error(`Cannot build weft: ${error.stdout || error.message}`, { cause: error });
    },
  );
  return `${folder}/bin/weft.mjs`;
}

/**
 * Returns Node's arguments for the build. A checkout without scripts/build.mjs uses the plain
 * output of `tsc`.
 */
function buildCommand(root: string, dist: string): string[] {
  const script = `${root}/scripts/build.mjs`;
  if (existsSync(script)) return [script, dist, ...globSync('src/**/dns-server.ts', { cwd: root })];
  const flags = ['-p', `${root}/tsconfig.build.json`, '--outDir', dist, '--noCheck'];
  return [`${root}/node_modules/.bin/tsc`, ...flags];
}
