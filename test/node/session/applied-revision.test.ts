import { test } from 'tap';
import { AppliedRevision } from '../../../src/node/session/applied-revision.ts';
import { shellTask } from '../../runtime/fixtures.ts';

const PORT = { protocol: 'tcp', publishedPort: 80, targetPort: 80 } as const;
const OPEN = shellTask('true', { hostPorts: [PORT] });
const OTHER = shellTask('true', { hostPorts: [{ ...PORT, publishedPort: 81 }] });
const RESTRICTED = shellTask('true', {
  hostPorts: [{ ...PORT, restriction: { from: ['::1/128'], on: [] } }],
});

function start() {
  const file = { problem: undefined as string | undefined, current: undefined };
  const features = { applied: async () => {}, applyFault: undefined as string | undefined };
  const ports = { hasFailed: false };
  const reported: number[] = [];
  const applied: AppliedRevision = new AppliedRevision({
    file,
    ports,
    features,
    onApplied: () => reported.push(applied.report().revision),
  });
  const apply = (rulesRevision: number, tasks = [RESTRICTED], steps = async () => {}) =>
    applied.apply({ rulesRevision, services: [], tasks }, steps);
  return { file, features, ports, reported, applied, apply };
}

test('a node confirms a revision only when it is saved and applied', async (t) => {
  const { file, ports, reported, applied, apply } = start();
  await apply(1, [], async () => void t.same(applied.report(), { revision: 0 }));
  await apply(1);
  t.same(reported, [1], 'an unchanged revision needs no report');
  file.problem = 'No space';
  await apply(2);
  const fault = 'it cannot save them. No space';
  t.same(applied.report(), { revision: 1, failedRevision: 2, fault });
  file.problem = undefined;
  ports.hasFailed = true;
  t.match(applied.report(), { revision: 1, fault: 'published ports' });
  ports.hasFailed = false;
  t.same(applied.report(), { revision: 2 }, 'the retries have succeeded');
  await apply(3);
  await apply(4, [], async () => void t.same(applied.report(), { revision: 3 }));
});

test('a failure of nftables holds back a closed port, and only reports an opened one', async (t) => {
  const { ports, applied, apply } = start();
  ports.hasFailed = true;
  await apply(1, []);
  t.same(applied.report(), { revision: 1 }, 'without a port, nftables has no rule');
  await apply(2, [OPEN, OTHER]);
  t.match(applied.report(), { revision: 2, failedRevision: 2, fault: 'published ports' });
  ports.hasFailed = false;
  await apply(3, [OPEN, OTHER]);
  ports.hasFailed = true;
  for (const revision of [4, 5]) {
    await apply(revision, [OPEN]);
    t.match(applied.report(), { revision: 3, failedRevision: revision });
  }
});

test('a restarted agent knows the ports that its predecessor has left open', async (t) => {
  const { file, ports, applied, apply } = start();
  Object.assign(file, { current: { services: [], tasks: [OPEN] } });
  ports.hasFailed = true;
  await apply(1, []);
  t.match(applied.report(), { revision: 0, failedRevision: 1 });
});

test("a feature's fault is reported, and holds back no rule", async (t) => {
  const { features, applied, apply } = start();
  features.applyFault = 'no routes';
  await apply(1);
  t.same(applied.report(), { revision: 1, failedRevision: 1, fault: 'no routes' });
  features.applyFault = undefined;
  t.same(applied.report(), { revision: 1 });
});
