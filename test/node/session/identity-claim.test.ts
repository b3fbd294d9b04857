import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import { HttpError } from '../../../src/io/http-client.ts';
import type { Identity } from '../../../src/node/files/identity.ts';
import { IdentityClaim } from '../../../src/node/session/identity-claim.ts';
import { describeHost } from '../../support/manager/manager-agent.ts';
import { FakeTime } from '../../support/manager/manager-lab.ts';
import { seededRandom } from '../../support/seed.ts';

const KNOWN = { id: 'n', address: '192.0.2.1', publicKey: '', dataPathPort: 4789 };
const MOVED = { advertiseAddress: '192.0.2.2' };

function boot(fields: Partial<Identity>, isAddressMissing = false) {
  const time = new FakeTime();
  const scope = new Scope({ clock: time, schedule: time.schedule, log: SILENT_LOG });
  const identity = { nodeId: 'n', advertiseAddress: KNOWN.address, ...fields } as Identity;
  const claim = new IdentityClaim(
    { scope, random: seededRandom(), onDecided() {} },
    { identity, isAddressMissing, description: describeHost('a') },
  );
  claim.booted({ nodes: [KNOWN] });
  claim.asking();
  const answer = (status: number) => claim.failed(new HttpError({ code: 'STATUS', status }, 'no'));
  return { time, claim, answer, isHeld: () => claim.hold !== undefined };
}

test('only a worker that boots at another address waits for the leader', async (t) => {
  t.notOk(boot({}).isHeld());
  t.notOk(boot({ ...MOVED, role: 'manager' }).isHeld());
  t.ok(boot(MOVED).isHeld());
  t.ok(boot({ localAddress: '10.0.0.2' }).isHeld());
  t.ok(boot({}, true).isHeld());
});

test('a hold ends without a leader, outlasts its doubt, and stays after its refusal', async (t) => {
  for (const [status, expected] of [
    [503, [false, false]],
    [403, [true, false]],
    [409, [true, true]],
  ] as const) {
    const { time, claim, answer, isHeld } = boot(MOVED);
    answer(status);
    await time.advance(10_000);
    const wasHeld = isHeld();
    claim.release();
    t.same([wasHeld, isHeld()], expected, `status ${status}`);
  }
});
