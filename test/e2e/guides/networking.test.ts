import { tasksOf } from '../../support/lab/services.ts';
import { testGuide } from './guide-cluster.ts';

testGuide('networking.md', 'services reach each other by name', async (t, guide) => {
  const { upTo, run, get, client } = guide;

  const answer = await upTo('http://api/');
  const [web] = await tasksOf(guide, 'web');
  t.equal(answer.split(' ')[1], web?.address, 'api has seen the task of web');
  const addresses = (await upTo('weft dns')).match(/[\d.]+(?= +backend +api)/g);
  const tasks = await tasksOf(guide, 'api');
  t.same(addresses?.sort(), tasks.map(({ address }) => address).sort());

  await upTo(':8080/');
  for (const node of [11, 12, 13]) {
    const { body } = await get(`http://192.0.2.${node}:8080/`);
    t.equal(body.split(' ')[1], client.address, "the task sees the client's own address");
  }
  await t.rejects(get('http://192.0.2.11:8081/'), /ECONNREFUSED/);
  await upTo('--publish-add');
  t.match(await get('http://192.0.2.11:8081/'), { status: 200 });
  await upTo('--publish-rm');
  await t.rejects(get('http://192.0.2.11:8081/'), /ECONNREFUSED/);

  await upTo('--network-add');
  t.match(await run('weft service exec api ip address'), /inet 10\.20\.0\.\d+\/16 .*inet6 fd/s);
});
