// Builds the packages: `npm run package -- --help`.
import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, statSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { ARCHITECTURES, type Architecture } from './binaries.ts';
import { buildDeb } from './deb.ts';
import { buildEtcdDeb, buildEtcdRpm, stageEtcdTree } from './etcd-package.ts';
import { put, ROOT } from './files.ts';
import { buildOci } from './oci.ts';
import { buildRpm } from './rpm.ts';
import { buildTar } from './tar.ts';
import { type PackageJob, stageTree } from './tree.ts';

/** Returns the path of the package that it has built. */
type Builder = (job: PackageJob) => string | Promise<string>;

const FORMATS = {
  deb: buildDeb,
  rpm: buildRpm,
  tar: buildTar,
  oci: buildOci,
} satisfies Record<string, Builder>;
type Format = keyof typeof FORMATS;

interface Package {
  readonly stage: (tree: string, architecture: Architecture) => void;
  readonly formats: Partial<Record<Format, Builder>>;
}

/** etcd comes first, so that a build without Go fails at once. */
const PACKAGES: Record<'weft-etcd' | 'weft', Package> = {
  'weft-etcd': { stage: stageEtcdTree, formats: { deb: buildEtcdDeb, rpm: buildEtcdRpm } },
  weft: { stage: stageTree, formats: FORMATS },
};

interface Flags {
  readonly package: (keyof typeof PACKAGES)[];
  readonly arch: Architecture[];
  readonly format: Format[];
  readonly output: string;
  readonly fast?: true;
}

/** Builds the packages in a temporary folder, so that a failure leaves no partial package. */
async function buildPackages(flags: Flags): Promise<void> {
  // npm runs a task in the checkout, and passes the caller's folder in INIT_CWD.
  const destination = resolve(process.env.INIT_CWD ?? '.', flags.output);
  mkdirSync(destination, { recursive: true });
  const output = mkdtempSync(join(destination, '.build-'));
  try {
    const files: string[] = [];
    for (const name of new Set(flags.package)) {
      for (const architecture of new Set(flags.arch)) {
        files.push(...(await buildFormats(PACKAGES[name], architecture, flags, output)));
      }
    }
    if (files.length === 0) {
      throw new Error(`Cannot build weft-etcd as ${flags.format.join(', ')}: expected deb or rpm`);
    }
    const sums = join(output, 'SHA256SUMS');
    put(sums, files.sort().map(checksumLine).join(''));
    for (const file of [...files, sums]) renameSync(file, join(destination, basename(file)));
  } finally {
    rmSync(output, { recursive: true, force: true });
  }
}

/** Builds those of the wanted formats that a package has, and returns their paths. */
async function buildFormats(
  { stage, formats }: Package,
  architecture: Architecture,
  flags: Flags,
  output: string,
): Promise<string[]> {
  const builders = [...new Set(flags.format)].flatMap((format) => formats[format] ?? []);
  if (builders.length === 0) return [];
  const tree = mkdtempSync(join(output, 'tree-'));
  stage(tree, architecture);
  const files: string[] = [];
  for (const build of builders) {
    const work = mkdtempSync(join(output, 'work-'));
    const file = await build({ tree, architecture, work, output, isFast: flags.fast === true });
    rmSync(work, { recursive: true });
    console.log(`${basename(file)}  ${(statSync(file).size / 1e6).toFixed(1)} MB`);
    files.push(file);
  }
  return files;
}

function checksumLine(file: string): string {
  return `${createHash('sha256').update(readFileSync(file)).digest('hex')}  ${basename(file)}\n`;
}

function repeatable(flags: string, description: string, table: object): Option {
  return new Option(flags, description)
    .choices(Object.keys(table))
    .default(Object.keys(table), 'all');
}

try {
  await new Command('npm run package --')
    .description('Build the packages of weft, and the file SHA256SUMS')
    .addOption(repeatable('--package <name...>', 'Packages', PACKAGES))
    .addOption(repeatable('--arch <name...>', 'Architectures', ARCHITECTURES))
    .addOption(repeatable('--format <name...>', 'Formats', FORMATS))
    .option('--output <dir>', 'Folder for the packages', join(ROOT, 'dist/packages'))
    .option('--fast', 'Compress cheaply or not at all, for tests')
    .action(buildPackages)
    .parseAsync();
} catch (error) {
  console.error(`weft: ${(error as Error).message}`);
  process.exitCode = 1;
}
