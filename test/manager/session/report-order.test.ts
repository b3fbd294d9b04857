import { test } from 'tap';
import { SESSION_HEADER } from '../../../src/protocol/options/version-gates.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

test('a delayed report does not overwrite a later one', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha', 'worker');
  const open = (sessionId: string) => {
    const headers = { [SESSION_HEADER]: sessionId };
    return lab.manager.sessionApi.request('/weft/v1/session', { headers }, { peer: agent.peer });
  };
  /** Reports the number as a clock offset. Returns the status, and the offset in the store. */
  const report = async (sessionId: string, number: number) => {
    const { status } = await agent.report([], {
      order: { sessionId, number },
      clockOffsetMs: number,
    });
    return [status, lab.manager.state.find('nodes', agent.id)?.clockOffsetMs];
  };
  await open('first');
  t.same(await report('first', 5), [200, 5]);
  t.same(await report('first', 5), [200, 5], 'a repetition passes');
  t.same(await report('first', 4), [409, 5], 'within a session');
  await open('second');
  t.same(await report('first', 6), [409, 5], 'before the first report of the next session');
  t.same(await report('second', 1), [200, 1]);
  await lab.restartManager();
  await open('third');
  t.same(await report('second', 2), [409, 1], 'at the next leader');
  await agent.connect();
  t.same(await report('fourth', 3), [200, 3], 'a session without an ID admits any report');
});
