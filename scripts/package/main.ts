// Builds the packages: `npm run package -- --help`.
import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, statSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { ARCHITECTURES, type Architecture } from './binaries.ts';
import { buildDeb } from './deb.ts';
import { put, ROOT } from './files.ts';
import { buildOci } from './oci.ts';
import { buildRpm } from './rpm.ts';
import { buildTar } from './tar.ts';
import { type PackageJob, stageTree } from './tree.ts';

/** Builder of each format. A builder returns the path of its package. */
const FORMATS = {
  deb: buildDeb,
  rpm: buildRpm,
  tar: buildTar,
  oci: buildOci,
} satisfies Record<string, (job: PackageJob) => string | Promise<string>>;

interface Flags {
  readonly arch: Architecture[];
  readonly format: (keyof typeof FORMATS)[];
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
    for (const architecture of new Set(flags.arch)) {
      const tree = join(output, architecture);
      stageTree(tree, architecture);
      for (const format of new Set(flags.format)) {
        const work = mkdtempSync(join(output, `${format}-`));
        const isFast = flags.fast === true;
        const file = await FORMATS[format]({ tree, architecture, work, output, isFast });
        rmSync(work, { recursive: true });
        console.log(`${basename(file)}  ${(statSync(file).size / 1e6).toFixed(1)} MB`);
        files.push(file);
      }
    }
    const sums = join(output, 'SHA256SUMS');
    put(sums, files.sort().map(checksumLine).join(''));
    for (const file of [...files, sums]) renameSync(file, join(destination, basename(file)));
  } finally {
    rmSync(output, { recursive: true, force: true });
  }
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
