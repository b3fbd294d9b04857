// Shortens the start of a test process: `node --import ./scripts/test-preload.mjs FILE`. Needs the
// bundles of `test-libraries.mjs`. A test also passes without this file.
import { registerHooks } from 'node:module';
import { pathToFileURL } from 'node:url';
import { BUNDLES } from './test-libraries.mjs';

const SOURCE_FILE = /^\.\.?\/.*\.ts$/;

registerHooks({
  resolve(specifier, context, next) {
    const found = (url, format) => ({ url: url.href, format, shortCircuit: true });
    if (BUNDLES.has(specifier)) return found(pathToFileURL(BUNDLES.get(specifier)), 'module');
    // Node would search for links and for package.json on each of some thousand imports.
    if (SOURCE_FILE.test(specifier)) {
      return found(new URL(specifier, context.parentURL), 'module-typescript');
    }
    return next(specifier, context);
  },
});
