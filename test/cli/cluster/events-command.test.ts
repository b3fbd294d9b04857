import type { ServerResponse } from 'node:http';
import { test } from 'tap';
import { lines, NOW_MS, startFakeAgent, weft } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

test("`weft events` selects a manager's events by time and filter", async (t) => {
  const { lab, must, run } = await startRealManager(t);
  await must('service create --detach --runtime process --name web /bin/web');
  await lab.time.advance(10_000);
  await must('service scale --detach web=2');
  await must('network create back');
  await lab.time.advance(10_000);
  const events = async (flags: string) => (await run(`events ${flags}`)).stdout;
  const until = '--until 2026-01-01T00:00:20Z';
  const { ID } = (await lab.get('/services/web')).body;
  t.match(
    await events(`--since 2026-01-01T00:00:10Z ${until} --filter type=service`),
    new RegExp(
      `^2026-01-01T00:00:11.\\d{3}Z service update ${ID} \\(name=web, replicas.new=2, replicas.old=1\\)\n$`,
    ),
  );
  const template = '{{.Type}}:{{.Action}}:{{.Actor.Attributes.name}}';
  t.equal(
    await events(`--since 1h ${until} -f event=create -f service=web --format ${template}`),
    'service:create:web\n',
  );
  t.match(await run(`events --since 2027-01-01 ${until}`), { code: 1, stderr: 'cannot be after' });
  t.match(await run('events --since soon'), { code: 1, stderr: 'expected a time' });
  t.match(await run('events --filter colour=red'), { code: 1, stderr: 'a key of type, event' });
  for (const [filter, expected] of [
    ['type=servcie', 'type to be one of service, node'],
    ['event=died', 'event to be one of archive-path'],
    ['scope=global', 'scope to be one of swarm, local'],
  ] as const) {
    t.match(await run(`events ${until} -f ${filter}`), { code: 1, stderr: expected });
  }
});

test("`weft events` prints an engine's events, and fails if the stream ends early", async (t) => {
  const event =
    '{"Type":"container","Action":"die","Actor":{"ID":"c1","Attributes":{"z":"a\\nb","exitCode":"3"}},' +
    '"time":1767225600,"timeNano":1767225600123000001}';
  const agent = await startFakeAgent(t, {
    'GET /events': (_: number, response: ServerResponse) => void response.end(`${event}\n`),
  });
  const events = (...flags: string[]) => weft(agent, ['events', '--until', '1m', ...flags]);
  t.match(
    (await events()).stdout,
    /^2026-01-01T00:00:00.123Z container die c1 \(exitCode=3, z=a.+b\)\n$/,
  );
  t.equal(agent.requests[0]?.query?.until, `${NOW_MS / 1_000 - 60}.000`);
  t.match(await events('-f', 'event=health_status: healthy', '-f', 'type=container'), { code: 0 });
  t.equal((await events('--format', 'json')).stdout, lines(event));
  t.match(await events('--format', '{{.TimeNano}} {{.Actor.Attributes.myLabel}}'), {
    code: 0,
    stdout: /^1767225600123000001 /,
  });
  t.match(await events('--format', '{{.Typo}}'), { code: 1, stderr: 'there is no field Typo' });
  t.match(await weft(agent, ['events']), {
    code: 1,
    stderr: 'Cannot follow the events any longer',
  });
});
