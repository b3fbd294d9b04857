import { execFile } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, symlinkSync } from 'node:fs';
import { resolve } from 'node:path';
import { promisify } from 'node:util';

const ROOT = new URL('..', import.meta.url).pathname;

/** Builds this checkout: see {@link buildCheckout}. */
export async function buildPackage(): Promise<string> {
  return await buildCheckout();
}

/**
 * Builds weft as npm installs it. A checkout's agent has the compiler that strips types in the memory of
 * each of its threads, until the compile cache has all its modules: nobody who installs weft has that.
 *
 * @param checkout - Root of a checkout with its packages installed.
 * @returns the path of its `weft.mjs`
 * @throws {Error} if it does not compile, with what the compiler says
 */
export async function buildCheckout(checkout: string = ROOT): Promise<string> {
  const root = resolve(checkout);
  if (!existsSync(`${root}/node_modules/.bin/tsc`)) {
    throw new Error(`Cannot build weft in ${root}: expected a checkout after "npm ci"`);
  }
  // Always the same folder: the compile cache goes by paths, and is not to grow with every run.
  const folder = `${root}/dist/package`;
  mkdirSync(folder, { recursive: true });
  cpSync(`${root}/bin`, `${folder}/bin`, { recursive: true });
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

/** Returns Node's arguments for the build. A checkout without a build script ships the compiler's modules. */
function buildCommand(root: string, dist: string): string[] {
  const script = `${root}/scripts/build.mjs`;
  if (existsSync(script)) return [script, dist, 'src/io/dns/dns-server.ts'];
  const flags = ['-p', `${root}/tsconfig.build.json`, '--outDir', dist, '--noCheck'];
  return [`${root}/node_modules/.bin/tsc`, ...flags];
}
