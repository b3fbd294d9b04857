import { test } from 'tap';
import { specOfNewCluster } from '../../src/host/init-options.ts';
import type { InitRequest } from '../../src/node/common/swarm-requests.ts';
import type { NodeDescription } from '../../src/protocol/session-protocol.ts';

function labelsOf(request: InitRequest, advertiseAddress: string, localAddress?: string) {
  const description = { localAddress } as NodeDescription;
  return specOfNewCluster(request, { advertiseAddress, description }).Labels;
}

const ALL = { 'weft.encryption': 'all' };

test('a new cluster encrypts all traffic if its address is public or not local', (t) => {
  for (const address of ['203.0.113.1', '172.32.0.1', '2001:db8::1'])
    t.same(labelsOf({}, address), ALL, address);
  t.same(labelsOf({}, '10.0.0.1', '192.168.0.2'), ALL);
  const ipv4 = ['10.0.0.1', '172.31.0.1', '100.64.0.1', '127.0.0.1', '169.254.0.1'];
  for (const address of [...ipv4, 'fd00::1', '::1', 'fe80::1'])
    t.equal(labelsOf({}, address), undefined, address);
  t.end();
});

test('a given mode and plaintext gossip override that default', (t) => {
  const Labels = { 'weft.encryption': 'per-network' };
  t.same(labelsOf({ Spec: { Labels } }, '203.0.113.1'), Labels);
  t.same(labelsOf({ Spec: { Labels: { a: 'b' } } }, '203.0.113.1'), { ...ALL, a: 'b' });
  t.equal(labelsOf({ Gossip: { Encryption: false } }, '203.0.113.1'), undefined);
  t.end();
});
