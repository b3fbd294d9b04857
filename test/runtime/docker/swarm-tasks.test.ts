import { test } from 'tap';
import { placeContainer } from '../../../src/features/containers/driver/label-placement.ts';
import type { EngineContainer } from '../../../src/io/docker/engine-objects.ts';
import type { Migration } from '../../../src/protocol/options/swarm-migration.ts';
import type { ServiceAssignment } from '../../../src/protocol/session-protocol.ts';
import { standbyNames } from '../../../src/runtime/docker/swarm-tasks.ts';
import { engineContainer, engineEndpoint } from '../../support/docker/engine-container.ts';

const LABELS = { 'com.docker.swarm.service.name': 'shop_web' };
const NETWORKS = [1, 2].map((number) => ({
  id: `n${number}`,
  name: `net${number}`,
  vni: 4096 + number,
  subnet: `10.128.${number}.0/24`,
  gateway: `10.128.${number}.1`,
  ingress: false,
}));

function service(phase?: Migration['phase']): ServiceAssignment {
  const names = NETWORKS.map(({ id }) => ({ networkId: id, aliases: ['web'] }));
  const migration = phase && { migration: { phase, swarmService: 'shop_web' } };
  return { id: 's1', name: 'shop_web', vips: [], ports: [], names, ...migration };
}

function place(phase: Migration['phase'] | undefined, fields: Partial<EngineContainer> = {}) {
  return placeContainer(
    { container: engineContainer({ labels: LABELS, ...fields }), isLeaving: false },
    { services: [service(phase)], networks: NETWORKS, clusterNetworkOf: () => undefined },
  );
}

test("a task of Docker Swarm joins only a service that migrates, on all of that service's networks", (t) => {
  t.match(place('standby'), { serviceId: 's1', networkId: 'n1', otherNetworkIds: ['n2'] });
  t.match(place('standby'), { state: 'active' });
  t.equal(place(undefined), undefined, 'the same name is not enough');
  t.equal(place('standby', { labels: { ...LABELS, 'weft.task': 't1' } }), undefined);
  t.end();
});

test('after the takeover, only a healthy task of Docker Swarm is a last resort', (t) => {
  t.match(place('takeover'), { state: 'draining', reserve: true });
  t.notMatch(place('takeover', { health: 'unhealthy' }), { reserve: true });
  t.end();
});

test("a task of Docker Swarm gets no interface in a subnet that overlaps the task's own", (t) => {
  const endpoints = [{ ...engineEndpoint('shop_default'), address: '10.128.2.7' }];
  t.match(place('standby', { endpoints }), {
    kind: 'refused',
    reason: /net2: 10\.128\.2\.0\/24 contains its address 10\.128\.2\.7 .*--default-addr-pool/,
  });
  t.end();
});

test("Docker resolves a service's names until the takeover", (t) => {
  const names = new Set(standbyNames([service('standby')]));
  t.same([...names], ['shop_web', 'tasks.shop_web', 'web', 'tasks.web']);
  t.same(standbyNames([service('takeover'), service()]), []);
  t.end();
});
