import { test } from 'tap';
import { refuseHeldPorts } from '../../../src/manager/spec/migration-rules.ts';
import { checkReservedLabels } from '../../../src/manager/spec/reserved-labels.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

test('the migration label accepts only the two phases', (t) => {
  checkReservedLabels('service', { 'weft.migration': 'takeover', 'weft.migration.from': 'db' });
  t.throws(() => checkReservedLabels('service', { 'weft.migration': 'on' }), {
    message: 'Invalid Labels["weft.migration"] "on": expected standby or takeover',
  });
  t.end();
});

test("only a migrating service may publish a port in use, and only the Docker Engine's", (t) => {
  const plain = { TaskTemplate: { ContainerSpec: {} } };
  const migrating = { ...plain, Labels: { 'weft.migration': 'standby' } };
  const engine = { port: 80, holder: 'dockerd (pid 7)' };
  t.doesNotThrow(() => refuseHeldPorts(migrating, [engine]));
  t.throws(() => refuseHeldPorts(plain, [engine]), { message: /dockerd.*weft import swarm/ });
  t.throws(() => refuseHeldPorts(migrating, [engine, { port: 81, holder: 'nginx (pid 8)' }]), {
    message: /^port '81' is already in use on this node by nginx \(pid 8\)$/,
  });
  t.end();
});

test('a migration cannot start while a node would ignore it', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const description = { ...describeHost('old'), features: [] };
  await FakeAgent.join(lab, 'old', 'worker', { description });
  const spec = serviceSpec('web', 0);
  const Labels = { 'weft.runtime': 'process', 'weft.migration': 'standby' };
  t.match(await lab.post('/services/create', { ...spec, Labels }), {
    status: 400,
    body: { message: 'Cannot use the label weft.migration: node old runs an older weft' },
  });
});
