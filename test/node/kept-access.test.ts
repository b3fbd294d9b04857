import { test } from 'tap';
import {
  withKeptAccess,
  withKeptBans,
  withKeptEncryption,
} from '../../src/node/session/kept-access.ts';
import type { AssignmentSet } from '../../src/protocol/session-protocol.ts';

const PORT = { protocol: 'tcp', targetPort: 80, publishedPort: 8080 };
const OPEN_PORT = { ...PORT, publishedPort: 8081 };
const RESTRICTED = { ...PORT, restriction: { from: [], on: ['lo'] } };

const setOf = (fields: object): AssignmentSet => fields as AssignmentSet;
const KNOWN = setOf({
  networks: [{ id: 'n', denyByDefault: 'enforced' }],
  services: [
    { id: 's', rules: { allowFrom: 'web' }, ports: [OPEN_PORT], restrictedPorts: [RESTRICTED] },
  ],
  tasks: [{ id: 't', serviceId: 's', hostPorts: [RESTRICTED] }],
});
const OPEN = setOf({
  networks: [{ id: 'n' }],
  services: [{ id: 's', ports: [PORT, OPEN_PORT] }],
  tasks: [{ id: 't', serviceId: 's', hostPorts: [PORT] }],
});

test('a node keeps its rules and restrictions under a leader that cannot send them', (t) => {
  t.strictSame(withKeptAccess(OPEN, KNOWN), KNOWN);
  t.end();
});

test('a current leader can remove rules and restrictions', (t) => {
  const next = { ...OPEN, leaderFeatures: ['traffic-rules'] };
  t.equal(withKeptAccess(next, KNOWN), next);
  t.end();
});

test('only a leader that knows the modes of encryption can turn it off', (t) => {
  const known = setOf({ encryption: 'all' });
  for (const leaderFeatures of [undefined, ['traffic-rules']])
    t.equal(withKeptEncryption(setOf({ leaderFeatures }), known).encryption, 'all');
  const current = setOf({ leaderFeatures: ['encryption-modes'] });
  t.equal(withKeptEncryption(current, known), current);
  t.end();
});

test('a node keeps the bans that a leader lacks, except those of its members', async (t) => {
  const known = setOf({ bannedNodeIds: ['a', 'b', 'c'] });
  const bansAfter = (next: object) => withKeptBans(setOf(next), known).bannedNodeIds;
  t.same(bansAfter({ nodes: [] }), ['a', 'b', 'c']);
  t.same(bansAfter({ nodes: [{ id: 'b' }], bannedNodeIds: ['a', 'd'] }), ['c', 'a', 'd']);
});
