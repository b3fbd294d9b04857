import { test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { untilInvited } from '../../src/host/manager-promotion.ts';
import { ManagerRequests } from '../../src/node/session/manager-requests.ts';

test('a promoted node retries a failed request to join the managers, and stops immediately when aborted', async (t) => {
  const asked = Promise.withResolvers<void>();
  const trust = () => t.fail('no manager should be contacted') as never;
  const requests = new ManagerRequests({ trust, managers: () => [] });
  const log = { ...SILENT_LOG, info: () => asked.resolve() };
  const signal = new AbortController();
  const invited = untilInvited(requests, log, signal.signal);
  await asked.promise;
  signal.abort(new Error('this manager leaves'));
  await t.rejects(invited, { message: 'this manager leaves' });
  await t.rejects(untilInvited(requests, log, signal.signal), { message: 'this manager leaves' });
});
