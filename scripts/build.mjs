// Builds the program of the npm package: `node scripts/build.mjs [FOLDER [MODULE…]]`.
//
// The output goes to FOLDER, by default dist/. Each MODULE from src/ becomes an additional entry
// point, which a benchmark can import.
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { bundleProgram } from './bundle.mjs';
import { cycloneDx, librariesOf, licenseTexts } from './bundle-libraries.mjs';

const ROOT = fileURLToPath(new URL('..', import.meta.url));

const [folder = join(ROOT, 'dist'), ...modules] = process.argv.slice(2);
const dist = resolve(folder);
if (existsSync(join(dist, 'package.json')))
  throw new Error(`Cannot build in ${dist}: expected a folder for output, not a project`);
rmSync(join(dist, 'src'), { recursive: true, force: true });
const libraries = librariesOf(ROOT, await bundleProgram(ROOT, dist, { modules }));
writeFileSync(join(dist, 'src/LICENSES.txt'), licenseTexts(libraries));
// syft and trivy find the list by its suffix.
writeFileSync(join(dist, 'src/weft.cdx.json'), cycloneDx(ROOT, libraries));
