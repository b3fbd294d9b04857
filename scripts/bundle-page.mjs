// Bundles the dashboard's page in src/features/dashboard/page/ into the static files that an agent serves.
import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';

const FOLDER = 'src/features/dashboard/page';
/** Files that the browser gets unchanged. */
const STATIC_FILES = ['index.html', 'icon.svg'];
/** Oldest browsers that the page supports. They are the first with CSS `light-dark()`. */
const BROWSERS = ['chrome123', 'firefox120', 'safari17.5'];
const NOTICE = '/* The licenses of the bundled packages are in dist/src/LICENSES.txt of weft. */';

/**
 * Bundles the page in memory.
 *
 * @param {string} source - Root of the checkout.
 * @returns the contents of each file by its name, and esbuild's metafile
 */
export async function bundlePage(source) {
  const { build } = await import('esbuild');
  const { outputFiles, metafile } = await build({
    absWorkingDir: source,
    entryPoints: [
      { in: `${FOLDER}/page.tsx`, out: 'page' },
      { in: `${FOLDER}/map/map-worker.ts`, out: 'map-worker' },
      { in: `${FOLDER}/styles/page.css`, out: 'page' },
    ],
    outdir: 'page',
    write: false,
    bundle: true,
    minify: true,
    format: 'esm',
    target: BROWSERS,
    banner: { js: NOTICE },
    metafile: true,
    logLevel: 'warning',
  });
  const files = new Map([
    ...STATIC_FILES.map((name) => [name, readFileSync(join(source, FOLDER, name))]),
    ...outputFiles.map(({ path, contents }) => [basename(path), contents]),
  ]);
  return { files, metafile };
}
