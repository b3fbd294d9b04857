// Reads and writes Swarm's answers. To renew them, run `WEFT_RECORD=1 npm test -- --suite swarm`.
//
//     seed 1 DIGEST                     the digest is that of the seed's stack files
//     from TASK…                        the tasks that got the following answers
//       QUESTION… = MEANING…
import { hash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import type { Answers } from './questions.ts';
import { type Plan, stackFile } from './stacks.ts';

const FILE = new URL('answers.txt', import.meta.url);

function headOf(plan: Plan): string {
  const files = plan.stacks.map((stack) => stackFile(plan, stack));
  return `seed ${plan.seed} ${hash('sha256', files.join()).slice(0, 8)}`;
}

/** @throws {Error} if the recording is of other stack files */
export function recordedAnswers(plan: Plan): Answers {
  const head = `${headOf(plan)}\n`;
  const sections = readFileSync(FILE, 'utf8').split('\n\n');
  const section = sections.find((text) => text.startsWith(head));
  if (section === undefined)
    throw new Error(`The stacks of seed ${plan.seed} need a new recording`);
  const answers: Answers = {};
  for (const group of section.trim().split('\nfrom ').slice(1)) {
    const [askers = '', ...lines] = group.split('\n  ');
    const entries = lines.flatMap((line) => {
      const [questions = '', answer = ''] = line.split(' = ');
      return questions.split(' ').map((question) => [question, answer]);
    });
    for (const asker of askers.split(' ')) {
      answers[asker] = { ...answers[asker], ...Object.fromEntries(entries) };
    }
  }
  return answers;
}

export function saveRecording(all: readonly (readonly [Plan, Answers])[]): void {
  const sections = all.map(([plan, answers]) => [headOf(plan), ...linesOf(answers)].join('\n'));
  writeFileSync(FILE, `${sections.join('\n\n')}\n`);
}

function linesOf(answers: Answers): string[] {
  const rows = Object.entries(answers).flatMap(([asker, given]) =>
    Object.entries(given).flatMap(([question, answer]) =>
      answer === '' ? [] : { asker, question, answer },
    ),
  );
  const facts = groups(rows, ({ question, answer }) => `${question} ${answer}`).map(([, same]) => ({
    ...same[0]!,
    askers: same.map(({ asker }) => asker).join(' '),
  }));
  return groups(facts, ({ askers }) => askers).flatMap(([askers, ofAskers]) => [
    `from ${askers}`,
    ...groups(ofAskers, ({ answer }) => answer).map(
      ([answer, same]) => `  ${same.map(({ question }) => question).join(' ')} = ${answer}`,
    ),
  ]);
}

/** Groups items in the order of their keys, so that equal answers give an equal file. */
function groups<Item>(items: readonly Item[], keyOf: (item: Item) => string): [string, Item[]][] {
  return [...Map.groupBy(items, keyOf)].sort(([a], [b]) => (a < b ? -1 : 1));
}
