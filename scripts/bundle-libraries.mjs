// Lists the libraries in the bundle, which has no package.json of theirs: for their licenses, and
// for security scanners.
import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';

/** Packages whose published files already contain other packages, which esbuild cannot see. */
const INLINED = { 'node_modules/@dagrejs/dagre': ['node_modules/@dagrejs/graphlib'] };

/** Returns the packages of the bundled `files`, each version once, in a reproducible order. */
export function librariesOf(root, files) {
  const folders = new Set(
    files.flatMap((file) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? []),
  );
  const libraries = [...folders]
    .flatMap((folder) => [folder, ...(INLINED[folder] ?? [])])
    .map((folder) => readPackage(resolve(root, folder)));
  const byPurl = new Map(libraries.map((library) => [library.purl, library]));
  return [...byPurl.keys()].sort().map((purl) => byPurl.get(purl));
}

export function licenseTexts(libraries) {
  return libraries
    .flatMap(({ folder, name, version, license }) => [
      `== ${name} ${version} (${license})`,
      ...noticesIn(folder),
    ])
    .join('\n\n');
}

/** Reads a package's license files, or else the end of its README, from the heading "License". */
function noticesIn(folder) {
  const read = (pattern) =>
    readdirSync(folder)
      .filter((file) => pattern.test(file))
      .map((file) => readFileSync(join(folder, file), 'utf8'));
  const files = read(/^(licen[sc]e|notice)/i);
  if (files.length > 0) return files;
  return read(/^readme/i).flatMap((text) => /^#* *licen[sc]e$.*/ims.exec(text) ?? []);
}

/** Returns a CycloneDX document. It has no time and no serial number, so that builds are equal. */
export function cycloneDx(root, libraries) {
  const document = {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: { component: componentOf('application', readPackage(root)) },
    components: libraries.map((library) => componentOf('library', library)),
  };
  return `${JSON.stringify(document, null, 2)}\n`;
}

function componentOf(type, { name, version, purl, license }) {
  return { type, 'bom-ref': purl, name, version, purl, licenses: [{ expression: license }] };
}

function readPackage(folder) {
  const { name, version, license } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
  const purl = `pkg:npm/${name.replace('@', '%40')}@${encodeURIComponent(version)}`;
  return { folder, name, version, license, purl };
}
