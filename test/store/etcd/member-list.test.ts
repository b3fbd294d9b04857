import { test } from 'tap';
import { type ListedMember, planRemovals } from '../../../src/store/etcd/member-list.ts';

/** Parses a member list in which `a` is a voting member and `(a)` is a learner. */
function members(text: string): ListedMember[] {
  return text.split(' ').map((word) => {
    const name = word.replace(/[()]/g, '');
    return { id: name, name, hasStarted: true, isLearner: word !== name };
  });
}

for (const [present, kept, removed] of [
  ['a b c', 'a b c', ''],
  ['a b c', 'a', 'b c'],
  ['a b (c) d', 'a', 'c b d'], // Learners can always be removed.
  ['a b (c)', 'c', ''], // Removing all voting members would lose the state.
  ['a (b) (c)', 'b', 'c'],
  ['a b', 'x', ''],
] as const) {
  test(`planRemovals() removes "${removed}" from etcd members "${present}" when asked to keep "${kept}"`, async (t) => {
    const plan = planRemovals(members(present), new Set(kept.split(' ')));
    t.equal(plan.map(({ name }) => name).join(' '), removed);
  });
}
