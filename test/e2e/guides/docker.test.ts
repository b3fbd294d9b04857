import { testGuide } from './guide-cluster.ts';

testGuide('docker.md', 'own containers reach services, and serve one', async (t, guide) => {
  const { upTo, run, get } = guide;

  await upTo('http://api/');
  // As in the guide, because Docker's client waits for no node.
  const ask = 'docker exec api.1 curl -fs --retry 3 --retry-all-errors http://shell/';
  const [name] = (await run(ask)).split(' ');
  t.equal(
    await run('docker exec shell hostname    # on host2'),
    `${name}\n`,
    'api reaches it by name',
  );

  const id = await upTo('weft.service=web');
  await upTo(':8080/');
  t.equal((await get('http://192.0.2.11:8080/')).body.split(' ')[0], id.slice(0, 12));
  t.match(await run('weft status    # on host3'), /mine +web/);
});
