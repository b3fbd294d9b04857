import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { docker } from '../support/docker/docker-command.ts';

/** Returns the major version of a docker CLI, or 0 if the CLI is not installed. */
export async function majorVersionOf(cli: string): Promise<number> {
  const folder = mkdtempSync(join(tmpdir(), 'weft-cli-'));
  try {
    // The unused socket keeps the CLI away from the host's own engine.
    const { stdout } = await docker(join(folder, 'unused.sock'), ['--version'], { cli });
    return Number(/\d+/.exec(stdout));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return 0;
    throw error;
  } finally {
    rmSync(folder, { recursive: true });
  }
}
