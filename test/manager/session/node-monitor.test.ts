import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import { type MonitorContext, NodeMonitor } from '../../../src/manager/session/node-monitor.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

test('a burst of sessions costs two checks of all nodes', async (t) => {
  const lab = await ManagerLab.start();
  const scope = new Scope({ clock: lab.time, schedule: lab.time.schedule, log: SILENT_LOG });
  t.teardown(() => Promise.all([scope.close(), lab.stop()]));
  const context: Partial<MonitorContext> = { scope, clock: lab.time, state: lab.manager.state };
  const monitor = new NodeMonitor(context as MonitorContext); // Nothing is probed or stored.
  const nodeIds = Array.from({ length: 1_000 }, (_, index) => `n${index}`);
  for (const nodeId of nodeIds) monitor.liveness.expect(nodeId, lab.time.nowMs());
  const checks = t.capture(monitor.liveness, 'check', monitor.liveness.check);
  for (const nodeId of nodeIds) {
    monitor.liveness.recordSession(nodeId, lab.time.nowMs());
    monitor.check();
  }
  await lab.time.advance(1_000);
  t.equal(checks().length, 2);
});
