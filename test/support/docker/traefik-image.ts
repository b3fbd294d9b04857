// Traefik from conda-forge as an image. Run this file to install the programs only.
import { execFile } from 'node:child_process';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { installFromCondaForge } from '../../../scripts/conda-forge.ts';
import type { DockerEngine } from './docker-engine.ts';

const TRAEFIK_IMAGE = 'traefik:v3.7';
const CURRENT_TRAEFIK = '3.7.1';
/** Release that always requests version 1.24 of Docker's API. */
export const OLD_TRAEFIK = '2.11.2';

/** Flags that keep Traefik from calling its makers. */
export const TRAEFIK_OFFLINE: readonly string[] = [
  '--global.checkNewVersion=false',
  '--global.sendAnonymousUsage=false',
];
const ENTRYPOINT = ['/traefik', ...TRAEFIK_OFFLINE];
/** Dynamic loader, which the program names although it needs no library. */
const LOADER =
  process.arch === 'arm64' ? 'lib/ld-linux-aarch64.so.1' : 'lib64/ld-linux-x86-64.so.2';
const IMPORT_MS = 300_000;

/** Installs Traefik, and returns the prefix of the installation. */
export function installTraefik(version: string = CURRENT_TRAEFIK): string {
  return installFromCondaForge([`traefik=${version}`]);
}

/**
 * Imports a release into an engine, as `traefik:v3.7`. As with the official image, a service's
 * command lists only flags. The program has 266 MB, so import it only where it runs.
 *
 * @throws {Error} without micromamba; a test that calls this belongs to the suite `tools`
 */
export async function importTraefik(engine: DockerEngine, version?: string): Promise<void> {
  const archive = join(engine.folder, 'traefik.tar');
  const files = ['-C', join(installTraefik(version), 'bin'), 'traefik', '-C', '/', LOADER];
  await promisify(execFile)('tar', ['--dereference', '-cf', archive, ...files]);
  const change = `ENTRYPOINT ${JSON.stringify(ENTRYPOINT)}`;
  await engine.docker(['import', '--change', change, archive, TRAEFIK_IMAGE], {
    timeoutMs: IMPORT_MS,
  });
  await rm(archive);
}

if (import.meta.filename === process.argv[1]) {
  for (const version of [CURRENT_TRAEFIK, OLD_TRAEFIK]) installTraefik(version);
}
