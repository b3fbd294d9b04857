import { readFileSync } from 'node:fs';
import { operationFailed } from '../core/coded-error.ts';

/** Paths of `package.json`, relative to `src/io/` and to the compiled `dist/src/io/`. */
const MANIFESTS = ['../../package.json', '../../../package.json'];

/** Version that this process has read. An upgrade replaces the file under a running agent. */
let version: string | undefined;

/** Returns the version of the running program. Throws if `package.json` is missing. */
export function packageVersion(): string {
  for (const manifest of MANIFESTS) {
    version ??= readVersion(new URL(manifest, import.meta.url));
    if (version !== undefined) return version;
  }
  throw operationFailed('Cannot find the package.json of weft: install it again');
}

function readVersion(url: URL): string | undefined {
  try {
    const manifest = JSON.parse(readFileSync(url, 'utf8'));
    return manifest.name === 'weft' ? String(manifest.version) : undefined;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}
