import { test } from 'tap';
import { managerIdsOf } from '../../../../src/features/addresses/node/node-addresses.ts';
import type { AssignmentSet } from '../../../../src/protocol/session-protocol.ts';

test('a replaced manager counts once, and a manager that is down still counts', async (t) => {
  const hosts = { up: 1, down: 2, former: 3, successor: 3, worker: 4 };
  const assignments: object = {
    managers: [1, 2, 3].map((host) => `192.0.2.${host}:2377`),
    nodes: Object.entries(hosts).map(([id, host]) => ({ id, address: `192.0.2.${host}` })),
    liveness: { downNodeIds: ['down', 'former'] },
  };
  t.same(managerIdsOf(assignments as AssignmentSet), ['up', 'down', 'successor']);
});
