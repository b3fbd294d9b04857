import { access } from 'node:fs/promises';
import { operationFailed } from '../core/coded-error.ts';
import { heldFile } from './program-files.ts';

/** Paths of the `api/` folder, relative to `src/io/` and to the compiled `dist/src/io/`. */
const FOLDERS = ['../../api/', '../../../api/'];

/** Locates a file of `api/` in a checkout or an installed package. Throws if it is missing. */
export async function findApiFile(name: string): Promise<URL> {
  for (const folder of FOLDERS) {
    const url = new URL(folder + name, import.meta.url);
    const held = heldFile(url);
    if (held !== undefined) return held;
    const isThere = await access(url).then(
      () => true,
      () => false,
    );
    if (isThere) return url;
  }
  throw operationFailed(`Cannot find api/${name} of weft: install it again`);
}
