import type { ServerResponse } from 'node:http';
import { test } from 'tap';
import type { RecordedFlow } from '../../../../src/protocol/messages/flow-record.ts';
import { lines, secondsAgo, startFakeAgent, weft } from '../../../cli/fake-agent.ts';
import { RECORDED_FLOW } from '../../../support/samples/flow-samples.ts';

const ROUTE = 'GET /weft/flows/records';
const { end: _end, connectMs: _connectMs, rule: _rule, ...unended } = RECORDED_FLOW;
const REFUSED: RecordedFlow = {
  ...unended,
  source: { kind: 'outside', name: 'outside', address: '203.0.113.9', port: 9 },
  destination: { kind: 'task', name: 'db\u001b[2J', address: '10.0.0.2', port: 5432 },
  via: { port: 15_432 },
  verdict: 'refused',
  reason: 'no-backend',
};
const MISSING = { notice: 'missing', node: 'c', message: 'Node c is missing: it is down' };
const RESULT = { flows: [RECORDED_FLOW, REFUSED], hasMore: true, notices: [MISSING] };

test('`flows --history` prints the records, and notices on standard error', async (t) => {
  const agent = await startFakeAgent(t, { [ROUTE]: RESULT });
  const { stdout, stderr } = await weft(agent, ['flows', '--history']);
  t.equal(
    stdout.replace(/^(TIME +|\w{3} [ \d]\d \d\d:\d\d:00\.250 {2})/gm, ''),
    lines(
      'SOURCE                 DESTINATION  PORT             VERDICT   END     SENT  RECEIVED  CONNECT  DURATION  REASON',
      'web.1@a                db.1@b       5432/tcp         accepted  closed  2KiB  300B      0.25ms   1.5s      db/allow-from=web',
      '203.0.113.9 (outside)  db\\u001b[2J  15432->5432/tcp  refused   -       2KiB  300B      -        -         no-backend',
    ),
  );
  t.equal(
    stderr,
    lines(MISSING.message, 'There are more than 100 records: raise --limit, or add a filter'),
  );
  const json = await weft(agent, ['flows', '--refused', '--json']);
  t.equal(json.stdout, lines(...RESULT.flows.map((flow) => JSON.stringify(flow))));
  const template = await weft(agent, ['flows', '--refused', '--format', '{{.source.name}}']);
  t.equal(template.stdout, lines('web', 'outside'));
});

test('the flags of `flows` become terms', async (t) => {
  const agent = await startFakeAgent(t, { [ROUTE]: RESULT });
  for (const [flags, terms, limit] of [
    ['--from web --from api --to db --refused --failed', 'from:web,api to:db refused failed', 100],
    ['--history --service db --task web.1 --network app -n 7', 'to:db with:web.1 network:app', 7],
    [`--since ${secondsAgo(2)} --port 80`, 'port:80 since:2000ms', 5_000],
  ] as const) {
    await weft(agent, ['flows', ...flags.split(' ')]);
    t.match(agent.requests.at(-1)?.query, { terms: new RegExp(`^${terms}$`), limit: `${limit}` });
  }
});

test('`flows` refuses invalid filters before it asks the agent', async (t) => {
  for (const [flags, message] of [
    ['--port 0', /--port.*expected a port from 1 to 65535/],
    ['--since soon', /--since.*expected a time/],
    ['--refused --service a/b', /Cannot use --service "a\/b": expected a service/],
    ['--refused -n 5001', /Cannot use --limit 5001 for records: expected at most 5000/],
  ] as const) {
    t.match((await weft(undefined, ['flows', ...flags.split(' ')])).stderr, message);
  }
});

test('`flows --follow` prints the headings once, and fails if its agent stops', async (t) => {
  const part = `${JSON.stringify({ flows: [RECORDED_FLOW], hasMore: true, notices: [] })}\n`;
  const agent = await startFakeAgent(t, {
    [ROUTE]: (_: number, response: ServerResponse) => void response.end(part + part),
  });
  const { stdout, stderr } = await weft(agent, ['flows', '-f']);
  t.match(stdout, /^TIME .*\n(.* web\.1@a .*\n){2}$/);
  t.match(stderr, /^[^\n]*Cannot follow the flows any longer: this node has stopped\n$/);
  t.same(agent.requests[0]?.query, { terms: '', limit: '0', follow: '1' });
});
