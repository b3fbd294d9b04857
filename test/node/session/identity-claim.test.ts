import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import { HttpError } from '../../../src/io/http/http-client.ts';
import type { PortOwner } from '../../../src/io/tcp-checks.ts';
import type { Identity } from '../../../src/node/files/identity.ts';
import { IdentityClaim } from '../../../src/node/session/identity-claim.ts';
import { describeHost } from '../../support/manager/manager-agent.ts';
import { FakeTime, settle } from '../../support/manager/manager-lab.ts';
import { seededRandom } from '../../support/seed.ts';

const KNOWN = { id: 'n', address: '192.0.2.1', publicKey: '', dataPathPort: 4789 };
const MOVED = { advertiseAddress: '192.0.2.2' };

function boot(
  fields: Partial<Identity>,
  owners: PortOwner[] = [],
  isAddressMissing = false,
  address = KNOWN.address,
) {
  const time = new FakeTime();
  const scope = new Scope({ clock: time, schedule: time.schedule, log: SILENT_LOG });
  const identity = { nodeId: 'n', advertiseAddress: KNOWN.address, ...fields } as Identity;
  const claim = new IdentityClaim(
    {
      scope,
      random: seededRandom(),
      onDecided() {},
      identify: async () => owners.shift() ?? 'unknown',
    },
    { identity, isAddressMissing, description: describeHost('a') },
  );
  claim.booted({ nodes: [{ ...KNOWN, address }] });
  void claim.seekOriginal();
  const stateAfter = async (ms: number) => {
    await settle();
    await time.advance(ms);
    return claim.refusal ? 'refused' : claim.hold === undefined ? 'free' : 'held';
  };
  return { claim, stateAfter };
}

test('only a host that boots without its former address is held', async (t) => {
  t.equal(await boot({}).stateAfter(0), 'free');
  t.equal(await boot({ localAddress: '10.0.0.2' }).stateAfter(0), 'held');
  t.equal(await boot({}, [], true).stateAfter(0), 'held');
  t.equal(await boot({ role: 'manager' }, ['expected'], false, '127.0.0.1').stateAfter(0), 'free');
});

test('without a leader, the former address tells a clone from a move', async (t) => {
  for (const [role, owners, expected] of [
    ['worker', ['expected'], ['refused', 'refused', 'refused']],
    ['manager', ['unknown', 'unknown', 'expected'], ['held', 'refused', 'refused']],
    ['worker', ['nobody'], ['held', 'free', 'free']],
    ['manager', ['other'], ['free', 'free', 'free']],
    ['manager', [], ['held', 'held', 'free']],
  ] as const) {
    const { stateAfter } = boot({ ...MOVED, role }, [...owners]);
    const states = [await stateAfter(0), await stateAfter(20_000), await stateAfter(20_000)];
    t.same(states, expected, `${role}: ${owners}`);
  }
});

test('a hold ends without a leader, outlasts its doubt, and stays after its refusal', async (t) => {
  for (const [status, expected] of [
    [503, ['free', 'free']],
    [403, ['held', 'free']],
    [409, ['refused', 'refused']],
  ] as const) {
    const { claim, stateAfter } = boot(MOVED, ['nobody']);
    await settle();
    claim.failed(new HttpError({ code: 'STATUS', status }, 'no'));
    t.same([await stateAfter(10_000), await stateAfter(10_000)], expected, `status ${status}`);
    t.equal(claim.hold !== undefined, status === 409);
  }
});
