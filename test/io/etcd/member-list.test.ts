import { test } from 'tap';
import { type ListedMember, planRemovals } from '../../../src/io/etcd/member-list.ts';

/** `a` has a vote, `(a)` is a learner. */
function members(text: string): ListedMember[] {
  return text.split(' ').map((word) => {
    const name = word.replace(/[()]/g, '');
    return { id: name, name, hasStarted: true, isLearner: word !== name };
  });
}

for (const [present, kept, removed] of [
  ['a b c', 'a b c', ''],
  ['a b c', 'a', 'b c'],
  ['a b (c) d', 'a', 'c b d'], // who has no vote can go in any case
  ['a b (c)', 'c', ''], // the state would be gone with those who may speak for it
  ['a (b) (c)', 'b', 'c'],
  ['a b', 'x', ''],
] as const) {
  test(`of "${present}", "${removed}" go so that "${kept}" remain`, async (t) => {
    const plan = planRemovals(members(present), new Set(kept.split(' ')));
    t.equal(plan.map(({ name }) => name).join(' '), removed);
  });
}
