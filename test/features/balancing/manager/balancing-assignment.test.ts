import { test } from 'tap';
import { macOfIpv4 } from '../../../../src/core/net/address.ts';
import {
  BackendPolicies,
  NO_TRAITS,
  readNodeTraits,
} from '../../../../src/node/forwarding/backend-policies.ts';
import type { Announced } from '../../../../src/node/gossip/endpoint-index.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import { change, cluster, replicas } from '../../../support/manager/manager-cluster.ts';
import { serviceSpec } from '../../../support/manager/manager-lab.ts';

function endpointOf(node: string, taskId: string, weight = 1): Announced {
  return {
    by: { node, isSelf: false, vtep: undefined, isSuspect: false, isSilent: false },
    key: taskId,
    record: {
      ...{ networkId: 'blue', address: 1, mac: macOfIpv4(1), serviceId: 'web' },
      ...{ taskId, state: 'active', primary: true, weight },
    },
  };
}

test('nodes get the policies of a service, and only the node traits that these use', async (t) => {
  const { lab } = await cluster(t, 0);
  const agents: FakeAgent[] = [];
  for (const hostname of ['host-1', 'host-2', 'host-3']) {
    const description = { ...describeHost(hostname), publicKey: `${'A'.repeat(43)}=` };
    agents.push(await FakeAgent.join(lab, hostname, 'worker', { description }));
  }
  const [one = '', two = '', three = ''] = agents.map(({ id }) => id);
  const label = async (id: string, Labels: object): Promise<void> => {
    const { body } = await lab.get(`/nodes/${id}`);
    await lab.post(`/nodes/${id}/update?version=${body.Version.Index}`, { ...body.Spec, Labels });
  };
  const use = async (policies: object): Promise<void> => {
    await change(lab, 'web', { Labels: { 'weft.runtime': 'process', ...policies } });
    await lab.time.advance(1_000);
  };
  const assigned = () => agents[0]!.assignments!;
  const traits = () =>
    [one, two, three].map((id) => {
      const { hostname, labels } = assigned().nodes.find((node) => node.id === id)!;
      return { ...(hostname && { hostname }), ...labels };
    });
  const policies = () =>
    new BackendPolicies(
      assigned().services[0]!.balancing,
      readNodeTraits(one, assigned().nodes, NO_TRAITS),
    );
  await label(one, { zone: 'a', owner: 'private' });
  await label(two, { zone: 'a', size: 'large' });
  await lab.post('/services/create', serviceSpec('web', 1));
  await use({ 'weft.balance': 'maglev' });
  t.equal(assigned().services[0]!.balancing, undefined, 'defaults are not sent');

  await use({
    'weft.prefer': 'zone',
    'weft.weight': 'slot=2:7,node=host-3:0,node.labels.size=large:4',
  });
  t.same(traits(), [{ zone: 'a' }, { zone: 'a', size: 'large' }, { hostname: 'host-3' }]);
  const endpoints = [one, two, three].map((node) => endpointOf(node, 'container', 2));
  t.same(
    endpoints.map((endpoint) => policies().weightOf(endpoint)),
    [2, 8, 0],
  );
  const preferred = () =>
    endpoints.map((endpoint) => policies().flagsOf(endpoint).preferred === true);
  t.same(preferred(), [true, true, false]);

  await change(lab, 'web', replicas(2));
  await label(one, {});
  await lab.time.advance(1_000);
  const { ID } = (await lab.liveTasks('web')).find(({ Slot }) => Slot === 2);
  t.equal(
    policies().weightOf(endpointOf(three, ID)),
    7,
    'a new task gets the first matching weight',
  );
  t.same(preferred(), [false, false, false], 'a node without the label prefers none');

  await use({ 'weft.prefer': 'constructor' });
  t.same(traits(), [{}, {}, {}]);
  t.same(preferred(), [false, false, false]);
});
