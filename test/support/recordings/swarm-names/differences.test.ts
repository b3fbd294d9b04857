import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { wrongAnswers } from './comparison.ts';
import { DIFFERENCES, SEARCH_ORDER } from './differences.ts';
import { recordedAnswers } from './recording.ts';
import { planOf, SEEDS } from './stacks.ts';

test("the reference states each difference from Swarm's names, with its reason", (t) => {
  const page = readFileSync('docs/reference/swarm.md', 'utf8');
  const [section = ''] = /^## DNS names\n(?:(?!## ).*\n)*/m.exec(page) ?? [];
  const rows = [...section.matchAll(/^\| (.+?) \|.*\| (.+?) \|$/gm)].slice(1);
  t.same(
    rows.map(([, subject, reason]) => [subject, reason]),
    [SEARCH_ORDER, ...DIFFERENCES].map(({ subject, reason }) => [subject, reason]),
  );
  t.end();
});

test('the recording has the current stacks of each seed', (t) => {
  for (const seed of SEEDS) t.doesNotThrow(() => recordedAnswers(planOf(seed)));
  t.end();
});

test("weft may not repeat Swarm's answer where a difference is listed", (t) => {
  const plan = planOf(8);
  const wrong = wrongAnswers(plan, recordedAnswers(plan), 'weft').join('\n');
  t.match(
    wrong,
    /^shop8_app\S+ asks db: got \[.*blog8_db.*\], expected \[vip:shop8_db\/shop8_back\]/m,
  );
  t.end();
});
