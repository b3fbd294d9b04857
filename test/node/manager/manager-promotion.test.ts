import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { untilInvited } from '../../../src/node/manager/manager-promotion.ts';
import { ManagerRequests } from '../../../src/node/session/manager-requests.ts';

test('who is refused asks again, and stops at once when nobody waits for it', async (t) => {
  const asked = Promise.withResolvers<void>();
  const trust = () => t.fail('nobody is there to be trusted') as never;
  const requests = new ManagerRequests({ trust, managers: () => [] });
  const log = { ...SILENT_LOG, info: () => asked.resolve() };
  const signal = new AbortController();
  const invited = untilInvited(requests, log, signal.signal);
  await asked.promise;
  signal.abort(new Error('this manager leaves'));
  await t.rejects(invited, { message: 'this manager leaves' });
  await t.rejects(untilInvited(requests, log, signal.signal), { message: 'this manager leaves' });
});
