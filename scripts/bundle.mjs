// Puts the sources of src/ into few files, and all they import: an agent starts in two thirds of the time that it needs
// with some 1,500 modules. The agent also takes less memory. The npm package and the system tests use this bundle.
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';

/** Below node_modules, where packages that cannot be in a bundle are found. */
const FOLDER = 'node_modules/.cache/weft/package';
/** They bring machine code, or look for files beside their own. */
const EXTERNAL = ['koffi', '@grpc/grpc-js', '@grpc/proto-loader'];
/** What packages in the old module format expect to be there. */
const BANNER =
  "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);";
/** Maximum length of a line, roughly. Node prints the whole line of an uncaught error. */
const LINE_LENGTH = 200;
/** Plugin that omits zod's list of some 60 languages. zod imports its English messages directly. */
const WITHOUT_ZOD_LOCALES = {
  name: 'without-zod-locales',
  setup: (build) =>
    build.onLoad({ filter: /\/zod\/v4\/locales\/index\.js$/ }, () => ({ contents: 'export {};' })),
};
/**
 * Plugin that omits dockerode's SSH transport and BuildKit sessions, which weft does not use.
 * Both would load at once, and take about 20 MB of memory with ssh2 and gRPC.
 */
const WITHOUT_DOCKERODE_EXTRAS = {
  name: 'without-dockerode-extras',
  setup: (build) =>
    build.onLoad(
      { filter: /\/(?:docker-modem\/lib\/ssh|dockerode\/lib\/(?:session|buildkit))\.js$/ },
      () => ({ contents: 'module.exports = {};' }),
    ),
};

/**
 * Makes a package for tests, with the same program as the package that npm installs.
 *
 * @returns the path of its `weft.mjs`
 */
export async function bundleWeft() {
  return await bundleSources(process.cwd(), join(process.cwd(), FOLDER));
}

/**
 * Puts the sources of one checkout into a package.
 *
 * @param source - Root of the checkout. Packages are resolved from there.
 * @param folder - Replaced by the package.
 * @param minify - Removes names and blanks, for a package that is stored.
 * @returns the path of its `weft.mjs`
 */
export async function bundleSources(source, folder, minify = false) {
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  for (const part of ['api', 'bin', 'package.json']) {
    cpSync(join(source, part), join(folder, part), { recursive: true });
  }
  await bundleProgram(source, join(folder, 'dist'), { minify });
  return join(folder, 'bin/weft.mjs');
}

/**
 * Writes the program of the checkout `source` below `dist`.
 *
 * @param options - `minify` also shortens names, and omits source maps. `modules` lists further entry points.
 * @returns the paths of all files that the program is made of, relative to `source`
 */
export async function bundleProgram(source, dist, { minify = false, modules = [] }) {
  const { build } = await import('esbuild');
  const { metafile } = await build({
    absWorkingDir: source,
    entryPoints: ['src/cli/main.ts', ...threads(source), ...modules],
    // All side by side: a thread's file is found beside the one that starts it.
    outdir: join(dist, 'src/cli'),
    entryNames: '[name]',
    bundle: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    target: 'node24',
    external: EXTERNAL,
    banner: { js: BANNER },
    plugins: [WITHOUT_ZOD_LOCALES, WITHOUT_DOCKERODE_EXTRAS],
    // V8 keeps the source text in memory. Names stay for stack traces.
    ...(minify ? { minify } : { minifyWhitespace: true, lineLimit: LINE_LENGTH, sourcemap: true }),
    sourcesContent: false,
    metafile: true,
    logLevel: 'warning',
  });
  return Object.keys(metafile.inputs);
}

/** Modules that are started as threads. */
function threads(source) {
  return readdirSync(join(source, 'src'), { recursive: true, encoding: 'utf8' })
    .map((file) => join('src', file))
    .filter((file) => file.endsWith('worker.ts'))
    .filter((file) => readFileSync(join(source, file), 'utf8').includes('parentPort'));
}
