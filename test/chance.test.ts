// Rejects randomness in tests that does not follow the run's seed.
import { globSync, readFileSync } from 'node:fs';
import { test } from 'tap';

/** Patterns of unseeded sources. `randomUUID` is allowed, because it only makes names. */
const UNSEEDED = [
  /\bMath\.random\b|\bSYSTEM_RANDOM\b|\bgetRandomValues\b|\bcrypto\.random(?!UUID)/,
  /\brandom(Bytes|Int|Fill\w*)\b(?=[\w\s,]*\} from 'node:crypto')/,
  /\benv\.(?!WEFT_TEST_SEED)\w*SEED\b/,
];
/** Reasons for exceptions, by the start of the path. */
const EXCEPTIONS = {
  'test/chance.test.ts': 'has the patterns',
  'test/support/unique.ts': 'makes names',
  'test/faults/': 'has its own seeds, which fix the plan but not the traffic',
  'test/simulation/': 'has its own seeds, which also replace Math.random',
  'test/e2e/cluster/gossip-node.ts': 'stands in for an agent',
  'test/support/programs/data-plane-host.ts': 'stands in for an agent',
  'test/support/traffic/test-client.ts': 'sends payloads that must differ between processes',
  'test/support/traffic/test-server.mjs': 'sends payloads that must differ between processes',
  'test/support/traffic/traffic-server.ts': 'sends payloads that must differ between processes',
};

const unseededIn = (text: string) => UNSEEDED.flatMap((pattern) => pattern.exec(text)?.[0] ?? []);

test('tests take their randomness from test/support/seed.ts', async (t) => {
  const skipped = ['test/fixtures/', ...Object.keys(EXCEPTIONS)];
  const files = globSync('test/**/*.{ts,mjs}').filter(
    (file) => !skipped.some((start) => file.startsWith(start)),
  );
  t.ok(files.length > 500, 'finds the tests');
  t.same(
    files.flatMap((file) => unseededIn(readFileSync(file, 'utf8')).map((one) => `${file}: ${one}`)),
    [],
  );
});

test('finds each unseeded source', async (t) => {
  for (const [text = '', ...expected] of [
    ['{ next: Math.random }', 'Math.random'],
    ['start(SYSTEM_RANDOM)', 'SYSTEM_RANDOM'],
    ["import {\n  randomInt,\n  sign,\n} from 'node:crypto';", 'randomInt'],
    ['process.env.OWN_SEED ?? 1', 'env.OWN_SEED'],
    ["import { randomBytes } from './frames.ts';\nimport { randomUUID } from 'node:crypto';"],
  ]) {
    t.same(unseededIn(text), expected, text);
  }
});
