import { SiteClient } from '../../support/http/site-client.ts';
import type { Output } from '../../support/lab/lab.ts';
import { REMOTE_ADDRESS, testGuide } from './guide-cluster.ts';

testGuide('rules.md', 'rules admit only the application and the office', async (t, guide) => {
  const { upTo, run, client, manager } = guide;
  const ping = (from: string, to: string) =>
    run(`weft service exec ${from} redis-cli -h ${to} ping`);
  const refusal = (output: Promise<string>) =>
    output.then(
      () => '',
      ({ stdout }: Output) => stdout,
    );
  const connect = async (source: string) =>
    (await new SiteClient(client, manager.host.address, { source }).connect(16379)).destroy();

  t.equal(await upTo('exec batch'), 'PONG\n', 'a rule on trial refuses nothing');
  await upTo('--trial-enforce');
  t.match(await refusal(ping('batch', 'db')), 'Connection refused');

  await upTo('--deny-by-default');
  t.equal(await ping('web', 'db'), 'PONG\n');
  t.match(await refusal(run('weft rules check web batch:6379')), 'deny-by-default');

  await upTo('--publish-add');
  await t.resolves(connect(REMOTE_ADDRESS), 'the office gets in');
  await t.rejects(connect(client.address), /ECONNREFUSED/, 'others see a closed port');
});
