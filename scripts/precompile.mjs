// Fills Node's compile cache for test files, so that their processes need no type stripper:
// `node scripts/precompile.mjs FILE…`.
import { spawnSync } from 'node:child_process';
import { pathToFileURL } from 'node:url';
import { environment, PINNED_NODE } from './setup.mjs';

/** Flag of Node for a test process. */
export const PRELOAD = `--import=${import.meta.resolve('./test-preload.mjs')}`;

/** The import of a missing name stops Node after it has compiled all modules, and before it runs any. */
export function precompile(files) {
  const imports = files.map((file) => `import '${pathToFileURL(file)}';`);
  spawnSync(PINNED_NODE, [PRELOAD, '--input-type=module'], {
    input: ["import { missing } from 'node:os';", ...imports].join('\n'),
    env: environment(),
  });
}

if (import.meta.filename === process.argv[1]) precompile(process.argv.slice(2));
