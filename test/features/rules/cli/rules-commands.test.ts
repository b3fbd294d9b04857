import { test } from 'tap';
import { checkRules, listRules } from '../../../../src/features/diagnostics/node/rule-report.ts';
import { EndpointIndex } from '../../../../src/node/gossip/endpoint-index.ts';
import { lines, startFakeAgent, weft } from '../../../cli/fake-agent.ts';
import { SAMPLE_BOOK } from '../../../dataplane/rules/sample-cluster.ts';

test('`rules ls` prints one row per rule, and marks unknown names', async (t) => {
  const rules = listRules(SAMPLE_BOOK, 'db').slice(0, 3);
  const agent = await startFakeAgent(t, { 'GET /weft/rules': { rules } });
  const { stdout } = await weft(agent, ['rules', 'ls', 'db']);
  t.equal(
    stdout,
    lines(
      'TO        MODE       ACTION    FROM              PORTS     NAME',
      'db        enforced   allow     batch             5432      db/allow-from=batch:5432',
      'db        enforced   deny      batch             all       db/deny-from=batch',
      'db        enforced   allow     wbe (not found)   all       db/allow-from=wbe',
    ),
  );
  t.same(agent.requests.at(-1)?.query, { service: 'db' });
});

test('`rules check` prints the explanation, and its exit code states the result', async (t) => {
  const cases = [
    [
      { from: 'batch', to: 'db', ports: '5432/tcp' },
      0,
      /To refuse this traffic:\n {2}weft service/,
    ],
    [{ from: 'batch', to: 'keys' }, 2, /is refused\.\n.*\n\nTo allow this traffic:/],
    [{ from: 'web', to: 'keys' }, 2, /share no network/],
    [{ from: 'batch', to: 'db' }, 3, /is partly allowed/],
  ] as const;
  for (const [query, code, text] of cases) {
    const check = checkRules(SAMPLE_BOOK, new EndpointIndex('self'), query);
    const agent = await startFakeAgent(t, { 'GET /weft/rules/check': check });
    const target = 'ports' in query ? `${query.to}:${query.ports}` : query.to;
    t.match(await weft(agent, ['rules', 'check', query.from, target]), { code, stdout: text });
    t.same(agent.requests.at(-1)?.query, query);
  }
});
