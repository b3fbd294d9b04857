// Shortens the start of a test process, and seeds its properties. Needs the bundles of
// `test-libraries.mjs`: `node --import ./scripts/test-preload.mjs FILE`. A test also passes without.
import { registerHooks } from 'node:module';
import { pathToFileURL } from 'node:url';
import { BUNDLES } from './test-libraries.mjs';

const SOURCE_FILE = /^\.\.?\/.*\.ts$/;
const FAST_CHECK = new URL('./seeded-fast-check.mjs', import.meta.url);

registerHooks({
  resolve(specifier, context, next) {
    const found = (url, format) => ({ url: url.href, format, shortCircuit: true });
    if (BUNDLES.has(specifier)) return found(pathToFileURL(BUNDLES.get(specifier)), 'module');
    if (specifier === 'fast-check' && context.parentURL !== FAST_CHECK.href) {
      return found(FAST_CHECK, 'module');
    }
    // Node would search for links and for package.json on each of some thousand imports.
    if (SOURCE_FILE.test(specifier)) {
      return found(new URL(specifier, context.parentURL), 'module-typescript');
    }
    return next(specifier, context);
  },
});
