import { test } from 'tap';
import { dnsNamesOf, identityOf } from '../../../src/protocol/pki/node-identity.ts';

test('identityOf() requires exactly one valid O, OU and CN in a certificate’s subject', (t) => {
  const sound = { O: 'cluster1', OU: 'swarm-worker', CN: 'node1' };
  const identity = { clusterId: 'cluster1', role: 'worker', nodeId: 'node1' };
  t.same(identityOf(sound), identity);
  t.same(identityOf({ ...sound, OU: 'swarm-manager' }), { ...identity, role: 'manager' });
  for (const wrong of ['', undefined, ['swarm-worker', 'swarm-manager'], 'swarm-ca', 'toString']) {
    t.equal(identityOf({ ...sound, OU: wrong }), undefined);
  }
  for (const wrong of ['', undefined, ['a', 'b']]) {
    t.equal(identityOf({ ...sound, O: wrong }), undefined);
    t.equal(identityOf({ ...sound, CN: wrong }), undefined);
  }
  t.end();
});

test('only manager certificates include the DNS name swarm-ca', (t) => {
  const node = { clusterId: 'cluster1', nodeId: 'node1' };
  t.same(dnsNamesOf({ ...node, role: 'worker' }), ['swarm-worker', 'node1']);
  t.same(dnsNamesOf({ ...node, role: 'manager' }), ['swarm-manager', 'node1', 'swarm-ca']);
  t.end();
});
