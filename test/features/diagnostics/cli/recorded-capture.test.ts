import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { test } from 'tap';
import { PcapngWriter } from '../../../../src/features/diagnostics/node/pcapng.ts';
import { startFakeAgent, weft } from '../../../cli/fake-agent.ts';

const writer = new PcapngWriter();
writer.section('weft', 'Linux', ['Node b is missing: it is down']);
writer.interface({ name: 'a', description: '', snaplen: 96 });
writer.statistics({ interfaceId: 0, timeUs: 1, received: 0, dropped: 0, comments: ['a: summary'] });
const FILE = writer.take();

test('`capture --since` sends its filters, writes the file and prints its comments', async (t) => {
  const whole = (_times: number, response: ServerResponse): void => void response.end(FILE);
  const agent = await startFakeAgent(t, { 'GET /weft/recorder/packets': whole });
  const path = `${t.testdir()}/a.pcapng`;
  const filters = ['app', '--service', 'db', '--task', 'web.1', '--node', 'a'];
  const result = await weft(agent, ['capture', '--since', '1m', ...filters, '-w', path], {
    isInteractive: true,
  });
  t.equal(result.stderr, 'Node b is missing: it is down\na: summary\n0 packets\n');
  t.same(readFileSync(path), Buffer.from(FILE));
  const query = { sinceMs: '60000', network: 'app', service: 'db', task: 'web.1', node: 'a' };
  t.same(agent.requests[0]?.query, query);
});

test('`capture --output` keeps the old file if the connection breaks', async (t) => {
  const agent = await startFakeAgent(t, {
    'GET /weft/recorder/failed/packets': (_times: number, response: ServerResponse) =>
      new Promise((resolve) => response.write(FILE, () => resolve(response.destroy()))),
  });
  const folder = t.testdir();
  writeFileSync(`${folder}/a`, 'old');
  const result = await weft(agent, ['capture', '--failed', 'web.1', '-w', `${folder}/a`]);
  t.match(result, { code: 1, stderr: /closed before the answer was complete/ });
  t.same([readdirSync(folder), readFileSync(`${folder}/a`, 'utf8')], [['a'], 'old']);
});

test('`capture --output` ends its request if the file cannot be created', async (t) => {
  const closed = Promise.withResolvers<unknown>();
  const agent = await startFakeAgent(t, {
    'GET /weft/capture': (_times: number, response: ServerResponse) => {
      closed.resolve(once(response, 'close'));
      response.write(FILE);
    },
  });
  const path = `${t.testdir()}/a`;
  mkdirSync(`${path}.new`); // The temporary file needs this name.
  const result = await weft(agent, ['capture', 'app', '-w', path]);
  t.match(result, { code: 1, stderr: `weft: Cannot write to ${path}: ` });
  await closed.promise;
});

test('`capture` refuses options that do not fit together', async (t) => {
  const agent = await startFakeAgent(t, {});
  const folder = t.testdir();
  for (const [line, message] of [
    ['--since 0', 'Cannot use --since 0s: expected a time from 1ms to 10m'],
    ['--since 1h', 'Cannot use --since 3600s'],
    ['--since 1m -c 5', 'Cannot use --count together with --since'],
    ['--since 1m --failed a', 'Cannot use --failed together with --since'],
    ['--failed a app', 'Cannot use a network together with --failed'],
    ['--list-failed -w a', 'Cannot use --output together with --list-failed'],
    ['app --service db', 'Cannot use --service in a live capture: expected --since'],
    [`--since 1m -w ${folder}`, 'expected a regular file in an existing directory'],
    [`--since 1m -w ${folder}/no/a`, 'expected a regular file in an existing directory'],
  ] as const) {
    t.match(await weft(agent, ['capture', ...line.split(' ')]), { code: 1, stderr: message }, line);
  }
  t.same(agent.requests, []);
});
