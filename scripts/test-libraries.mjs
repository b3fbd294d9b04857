// Bundles the libraries that nearly every test imports. As hundreds of separate modules, they take
// longer to load than most test files take to run. `test-preload.mjs` redirects imports to them.
import { mkdirSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const ROOT = dirname(import.meta.dirname);
/** Output folder. tap omits the frames of any folder `node_modules/@tapjs` from a stack. */
const FOLDER = join(ROOT, 'node_modules/.cache/weft/node_modules/@tapjs');
/** Path of each library's bundle, by the library's name. */
export const BUNDLES = new Map(['tap', 'zod'].map((name) => [name, join(FOLDER, `${name}.mjs`)]));
const ASYNC_HOOKS = join(import.meta.dirname, 'tap-async-hooks.mjs');
/** Preamble that defines `require` for the CommonJS packages in an ES module bundle. */
const BANNER =
  "import { createRequire as requireOf } from 'node:module'; const require = requireOf(import.meta.url);";

/** Plugin that gives tap cheaper async hooks. */
const CHEAP_ASYNC_HOOKS = {
  name: 'cheap-async-hooks',
  setup: (build) => {
    build.onResolve({ filter: /^(node:)?async_hooks$/ }, ({ importer }) =>
      /\/(@tapjs\/core|async-hook-domain)\//.test(importer) ? { path: ASYNC_HOOKS } : undefined,
    );
  },
};

/** Builds the bundles that are missing or outdated. `npm ci` removes them. */
export async function bundleTestLibraries() {
  const changedMs = (path) => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const sourcesMs = Math.max(changedMs(import.meta.filename), changedMs(ASYNC_HOOKS));
  mkdirSync(FOLDER, { recursive: true });
  for (const [name, path] of BUNDLES) {
    if (changedMs(path) > sourcesMs) continue;
    const { build } = await import('esbuild');
    const { outputFiles } = await build({
      absWorkingDir: ROOT,
      entryPoints: [name],
      bundle: true,
      format: 'esm',
      platform: 'node',
      banner: { js: BANNER },
      // `t.spawn` passes the child a loader that lies beside this package's modules.
      external: ['@tapjs/processinfo'],
      plugins: [CHEAP_ASYNC_HOOKS],
      write: false,
      logLevel: 'warning',
    });
    // The tests of another run may be reading the file.
    writeFileSync(`${path}.${process.pid}`, outputFiles[0].contents);
    renameSync(`${path}.${process.pid}`, path);
  }
}
