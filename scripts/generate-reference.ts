// Rewrites the generated parts of docs/reference. With --check, only reports the stale pages.
//
//     node scripts/generate-reference.ts [--check]
//
// The text between `<!-- generated: NAME [PART] -->` and `<!-- end -->` is the result of
// `generate(PART)` in scripts/reference/NAME.ts.
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';

const ROOT = join(import.meta.dirname, '..');
const BLOCK = /(<!-- generated: ([\w-]+)(?: ([\w-]+))? -->).*?(<!-- end -->)/gs;

interface Table {
  generate(part?: string): string | Promise<string>;
}

async function regenerated(page: string): Promise<string> {
  let result = page;
  for (const [block, start, name, part, end] of page.matchAll(BLOCK)) {
    const table: Table = await import(`./reference/${name}.ts`);
    const text = (await table.generate(part)).trim();
    result = result.replace(block, () => `${start}\n${text}\n${end}`);
  }
  return result;
}

const { check } = parseArgs({ options: { check: { type: 'boolean' } } }).values;
for (const path of globSync('docs/reference/*.md', { cwd: ROOT })) {
  const page = readFileSync(join(ROOT, path), 'utf8');
  const fresh = await regenerated(page);
  if (fresh === page) continue;
  if (check) {
    console.error(`${path} is stale: run node scripts/generate-reference.ts`);
    process.exitCode = 1;
  } else {
    writeFileSync(join(ROOT, path), fresh);
  }
}
