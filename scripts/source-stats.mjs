// `node scripts/source-stats.mjs [CHECKOUT]` prints the size of `src`, its import cycles and the
// first words of its comments.
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const REJECTED_WORD = /^(what|who|whose|whether|where|how|of|by)$/i;
const SMALL_FILE_LINES = 50;

const root = join(process.argv[2] ?? '.', 'src');
const sources = new Map(
  readdirSync(root, { recursive: true, encoding: 'utf8' })
    .filter((file) => /\.tsx?$/.test(file))
    .map((file) => [file, readFileSync(join(root, file), 'utf8')]),
);

/** Lists the source files that `file` imports, including types. */
function importsOf(file) {
  const paths = sources.get(file).matchAll(/^(?:import|export)\b[^;']*from '(\.[^']+\.tsx?)'/gm);
  return [...paths].map(([, path]) => join(dirname(file), path));
}

/** Checks whether `file` imports itself, directly or indirectly. */
function isInCycle(file, graph) {
  const reached = new Set(graph.get(file));
  for (const next of reached) for (const imported of graph.get(next)) reached.add(imported);
  return reached.has(file);
}

/** Lists the first word of each comment that has its own lines. */
function firstWordsOf(text) {
  const comments = text.matchAll(/^ *(?:\/\*\*[\s*]*(\S+)|\/\/ (\S+).*(?:\n *\/\/.*)*)/gm);
  return [...comments].map(([, block, line]) => (block ?? line).replace(/[,.:]$/, ''));
}

const sizes = [...sources.values()].map((text) => text.split('\n').length - 1);
const lines = sizes.reduce((sum, size) => sum + size);
const graph = new Map([...sources.keys()].map((file) => [file, importsOf(file)]));
const words = [...sources.values()].flatMap(firstWordsOf);
const commonest = [...Map.groupBy(words, (word) => word)]
  .sort(([, a], [, b]) => b.length - a.length)
  .slice(0, 8);

console.log(`files: ${sources.size}`);
console.log(`lines: ${lines}`);
console.log(`lines per file: ${Math.round(lines / sources.size)}`);
console.log(`small files: ${sizes.filter((size) => size < SMALL_FILE_LINES).length}`);
console.log(`files in cycles: ${[...graph.keys()].filter((f) => isInCycle(f, graph)).length}`);
console.log(`comments: ${words.length}`);
console.log(`rejected first words: ${words.filter((word) => REJECTED_WORD.test(word)).length}`);
console.log(`first words: ${commonest.map(([word, all]) => `${word} ${all.length}`).join(', ')}`);
