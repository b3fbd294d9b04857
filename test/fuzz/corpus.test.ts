// Runs every fuzz target on its stored corpus and on a few mutated inputs. Use fuzz.ts to grow a
// corpus.
import { test } from 'tap';
import { makeRandom } from '../dataplane/frames.ts';
import { SEED } from '../support/seed.ts';
import { Corpus } from './corpus.ts';
import { check, fuzz } from './engine.ts';
import { TARGETS } from './targets.ts';

/** Number of mutated inputs per target. */
const RUNS = Number(process.env.FUZZ_RUNS ?? 500);
/** Maximum total size of the corpus files of all targets. */
const CORPUS_BYTES_MAX = 1_000_000;

let corpusBytes = 0;

for (const target of TARGETS) {
  test(`fuzz target ${target.name} handles its corpus and ${RUNS} mutations with seed ${SEED}`, (t) => {
    const corpus = new Corpus(target.name).load();
    t.ok(corpus.size > 0, `the corpus has ${corpus.size} inputs`);
    for (const [name, input] of corpus) {
      corpusBytes += input.length;
      t.doesNotThrow(() => check(target, input), name);
    }
    const inputs = [...target.seeds(), ...corpus.values()];
    t.doesNotThrow(() => fuzz(target, inputs, makeRandom(SEED), (runs) => runs >= RUNS));
    t.end();
  });
}

test('the fuzzing corpus stays below its size limit, and fuzz target names are unique', (t) => {
  t.ok(corpusBytes < CORPUS_BYTES_MAX, `${corpusBytes} bytes`);
  t.equal(new Set(TARGETS.map(({ name }) => name)).size, TARGETS.length, 'names are unique');
  t.end();
});
