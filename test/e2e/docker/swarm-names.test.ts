// Asks every name of generated stacks from every task, and compares with a recording of Docker Swarm.
import { test } from 'tap';
import { canMakeLab } from '../../support/lab/lab.ts';
import { wrongAnswers } from '../../support/recordings/swarm-names/comparison.ts';
import { SEEDS } from '../../support/recordings/swarm-names/stacks.ts';
import { survey } from '../../support/recordings/swarm-names/survey.ts';

/** Seeds that together meet every listed difference. The suite `swarm` runs all. */
const CI_SEEDS = [8, 28];

test('names mean the same as in Docker Swarm, apart from the listed differences', {
  skip: !canMakeLab() && 'needs root',
  timeout: 3_000_000,
}, async (t) => {
  const seeds = process.env.SWARM_SEEDS === 'all' ? SEEDS : CI_SEEDS;
  for await (const [plan, answers] of survey('weft', seeds)) {
    t.same(wrongAnswers(plan, answers, 'weft'), [], `seed ${plan.seed}`);
  }
});
