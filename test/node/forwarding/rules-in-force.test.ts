import { test } from 'tap';
import { RulesInForce } from '../../../src/node/forwarding/rules-in-force.ts';
import { shellTask } from '../../runtime/fixtures.ts';

const PORT = { protocol: 'tcp', publishedPort: 80, targetPort: 80 } as const;
const RESTRICTED = shellTask('true', {
  hostPorts: [{ ...PORT, restriction: { from: ['::1/128'], on: [] } }],
});

test('a node confirms rules only when they are saved and applied', (t) => {
  const file: { problem: string | undefined } = { problem: undefined };
  const ports = { hasFailed: false };
  const rules = new RulesInForce(file, ports);
  const apply = (rulesRevision: number, tasks = [RESTRICTED]): boolean => {
    rules.begin();
    return rules.applied({ rulesRevision, services: [], tasks });
  };
  t.ok(apply(1));
  t.notOk(apply(1), 'unchanged rules need no report');
  file.problem = 'No space';
  apply(2);
  t.same(rules.report(), { revision: 1, fault: 'it cannot save them. No space' });
  file.problem = undefined;
  ports.hasFailed = true;
  t.match(rules.report(), { revision: 1, fault: 'published ports' });
  ports.hasFailed = false;
  t.same(rules.report(), { revision: 2 }, 'the retries have succeeded');
  ports.hasFailed = true;
  apply(3, []);
  rules.begin();
  t.same(rules.report(), { revision: 3 }, 'without a restricted port, nftables has no rule');
  t.end();
});
