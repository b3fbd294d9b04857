// Runs all generated stacks on a real Docker Swarm, which must repeat its recorded answers.
import { test } from 'tap';
import { canMakeLab } from '../support/lab/lab.ts';
import { wrongAnswers } from '../support/recordings/swarm-names/comparison.ts';
import type { Answers } from '../support/recordings/swarm-names/questions.ts';
import { saveRecording } from '../support/recordings/swarm-names/recording.ts';
import { type Plan, SEEDS } from '../support/recordings/swarm-names/stacks.ts';
import { survey } from '../support/recordings/swarm-names/survey.ts';

test('Docker Swarm gives the recorded answers', {
  skip: !canMakeLab() && 'needs root',
  timeout: 3_000_000,
}, async (t) => {
  const all: [Plan, Answers][] = [];
  for await (const result of survey('Swarm', SEEDS)) all.push(result);
  if (process.env.WEFT_RECORD !== undefined) saveRecording(all);
  for (const [plan, answers] of all) {
    t.same(wrongAnswers(plan, answers, 'Swarm'), [], `seed ${plan.seed}`);
  }
});
