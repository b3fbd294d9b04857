import { test } from 'tap';
import { probeIntervalMs } from '../../../../src/features/cni/node/attachment-members.ts';

test('a node checks few members often, and every member at least once per second', async (t) => {
  t.same([1, 10, 30, 100, 250].map(probeIntervalMs), [100, 100, 300, 1_000, 1_000]);
});
