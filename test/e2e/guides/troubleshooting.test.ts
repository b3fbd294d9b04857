import { testGuide } from './guide-cluster.ts';

testGuide('troubleshooting.md', 'the commands find the rule that refuses', async (t, guide) => {
  const { upTo, run } = guide;

  // As after rules.md, a removed network and task with the same names are still there.
  await run('weft network create backend');
  await run(
    'weft service create --name web --network backend --stop-grace-period 30s nginx:alpine sleep infinity',
  );
  await run('weft service rm web');
  await run('weft network rm backend');

  t.match(await upTo('redis-cli'), 'Connection refused');
  t.match(await upTo('service ps'), /db\.1 .* Running/);
  t.match(await upTo('weft dns'), 'NOERROR');
  await upTo('weft flows');

  await upTo('weft capture');
  t.equal(await run('weft service exec web redis-cli -h db ping'), 'PONG\n');
  const comments = await run('tshark -r cluster.pcapng -T fields -e frame.comment');
  t.match(comments, /web\.1.*db.*not-in-allow-from/, 'the capture has the earlier refusal');
});
