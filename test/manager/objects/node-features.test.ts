import { test } from 'tap';
import { PARTS } from '../../../src/features/manager-parts.ts';
import { requireAbleToLead } from '../../../src/manager/objects/node-features.ts';
import { NODE_FEATURES } from '../../../src/protocol/options/version-gates.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

const TaskTemplate = { ContainerSpec: { Image: 'web' } };

for (const [feature, user, path, body] of [
  ['balancing', 'service web', '/services/create', { TaskTemplate, Labels: { 'weft.hold': '1s' } }],
  ['multicast', 'network web', '/networks/create', { Options: { 'weft.multicast': 'true' } }],
  [
    'traffic-rules',
    'service web',
    '/services/create',
    { TaskTemplate, Labels: { 'weft.allow-from': 'none' } },
  ],
] as const) {
  test(`a node without the feature ${feature} cannot lead once an option needs it`, async (t) => {
    const lab = await ManagerLab.start();
    t.teardown(() => lab.stop());
    const description = {
      hostname: 'old',
      platform: { architecture: 'x86_64', os: 'linux' },
      resources: { nanoCpus: 1e9, memoryBytes: 2 ** 30 },
      agentVersion: '0.1.0',
      features: NODE_FEATURES.filter((one) => one !== feature),
    };
    const promote = () => requireAbleToLead(lab.manager.state, description, PARTS);
    const Labels = { 'weft.balance': 'none' };
    t.match(await lab.post('/services/create', { Name: 'plain', Labels, TaskTemplate }), {
      status: 201,
    });
    t.doesNotThrow(promote);
    t.match(await lab.post(path, { Name: 'web', ...body }), { status: 201 });
    t.throws(promote, { message: `a cluster with ${user}: node old runs an older weft` });
  });
}
