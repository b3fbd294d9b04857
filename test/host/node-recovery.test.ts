import { setImmediate as turn } from 'node:timers/promises';
import { test } from 'tap';
import { NodeRecovery } from '../../src/host/node-recovery.ts';
import type { Identity } from '../../src/node/files/identity.ts';
import type { Node } from '../../src/node/node.ts';
import type { RecoveredSide } from '../../src/protocol/recovery.ts';
import { timerScope } from '../support/scopes.ts';

const RESTORED: RecoveredSide = {
  recovery: { atMs: 1, id: 'a', kind: 'restore', hostname: 'host9', revision: 7 },
  managers: ['192.0.2.9:2377'],
};

/** Returns a host whose node is still starting. `start` gives it the node's saved assignments. */
function startingHost(recovered?: RecoveredSide) {
  const steps: string[] = [];
  let node: Node | undefined;
  const recovery = new NodeRecovery({
    scope: timerScope(),
    trust: () => ({}) as never,
    identity: () => ({ recovered }) as Identity,
    remember: async () => {},
    node: () => node,
    checkManager: async () => {},
  });
  const start = (assignments: object) => {
    node = {
      assignments,
      session: { isOutdated: true },
      peers: { announce: () => steps.push('announce'), settled: async () => steps.push('settle') },
      leader: { seek: (managers: string[]) => steps.push(`seek ${managers}`) },
    } as never;
    recovery.resume();
  };
  return { recovery, steps, start };
}

const SWITCH = ['announce', 'settle', 'seek 192.0.2.9:2377'];

test('a node that hears of a recovery after its start switches to the new managers', async (t) => {
  const { recovery, steps, start } = startingHost();
  start({});
  await recovery.watch.follow(RESTORED);
  t.same(steps, SWITCH);
});

test('a node that hears of a recovery during its start switches to the new managers', async (t) => {
  const { recovery, steps, start } = startingHost();
  await recovery.watch.follow(RESTORED);
  start({});
  await turn();
  t.same(steps, SWITCH);
});

test('a node that restarts in the middle of a switch completes it', async (t) => {
  const { steps, start } = startingHost(RESTORED);
  start({});
  await turn();
  t.same(steps, SWITCH);
});

test('a node that restarts after a switch keeps the managers of its assignments', async (t) => {
  const { steps, start } = startingHost(RESTORED);
  start({ recovery: RESTORED.recovery, managers: ['192.0.2.10:2377'] });
  await turn();
  t.same(steps, ['announce']);
});
