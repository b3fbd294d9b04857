// Builds the program of the npm package: `node scripts/build.mjs [FOLDER [MODULE…]]`.
//
// The output goes to FOLDER, by default dist/. Each MODULE from src/ becomes an additional entry
// point, which a benchmark can import.
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { bundleProgram } from './bundle.mjs';

const ROOT = fileURLToPath(new URL('..', import.meta.url));

/** Returns the name, the version and the license texts of the package in `folder`. */
function licenseOf(folder) {
  const read = (file) => readFileSync(resolve(ROOT, folder, file), 'utf8');
  const { name, version, license } = JSON.parse(read('package.json'));
  const files = readdirSync(resolve(ROOT, folder)).filter((file) =>
    /^(licen[sc]e|notice)/i.test(file),
  );
  return [`== ${name} ${version} (${license})`, ...files.map(read)].join('\n\n');
}

const [folder = join(ROOT, 'dist'), ...modules] = process.argv.slice(2);
const dist = resolve(folder);
if (existsSync(join(dist, 'package.json')))
  throw new Error(`Cannot build in ${dist}: expected a folder for output, not a project`);
rmSync(join(dist, 'src'), { recursive: true, force: true });
const inputs = await bundleProgram(ROOT, dist, { modules });
const packages = new Set(
  inputs.flatMap((file) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? []),
);
writeFileSync(join(dist, 'src/LICENSES.txt'), [...packages].sort().map(licenseOf).join('\n\n'));
