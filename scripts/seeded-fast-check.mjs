// fast-check with the run's seed. `test-preload.mjs` redirects the library's imports to this file.
import fc from 'fast-check';
import { SEED } from '../test/support/seed.ts';

fc.configureGlobal({ seed: SEED });

// biome-ignore lint/style/noDefaultExport: tests import the library's default export.
export default fc;
