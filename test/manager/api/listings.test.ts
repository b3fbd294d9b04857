import { test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { change, replicas } from '../../support/manager/manager-cluster.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

/** Container that makes four objects fill a slice of a listing, and whose bytes outnumber its length. */
const ContainerSpec = { Command: ['/bin/server'], Args: ['ü'.repeat(70_000)] };
const NAMES = ['a', 'b', 'c', 'd', 'e', 'f'];

for (const path of ['/tasks', '/services', '/services?status=true']) {
  test(`a long listing of ${path} lets other work run, and shows the state of its start`, async (t) => {
    let meanwhile = async (): Promise<void> => {};
    const lab = await ManagerLab.start({ deps: { yieldTurn: () => meanwhile() } });
    t.teardown(() => lab.stop());
    await FakeAgent.join(lab, 'host');
    await lab.post('/networks/create', { Name: 'app' });
    for (const name of NAMES) {
      const spec = serviceSpec(name, 1, { networks: ['app'], task: { ContainerSpec } });
      await lab.post('/services/create', spec);
    }
    await lab.time.advance(5_000);
    const before = await (await lab.manager.api.request(path)).text();
    t.equal(JSON.parse(before).length, NAMES.length);

    // A new network empties the cache of the objects' JSON.
    await lab.post('/networks/create', { Name: 'other' });
    meanwhile = async () => {
      meanwhile = async () => {};
      for (const name of NAMES) await change(lab, name, replicas(2));
      for (const name of NAMES) await lab.delete(`/services/${name}`);
      await lab.time.advance(60_000);
      t.equal((await lab.delete('/networks/app')).status, 204);
    };
    const response = await lab.manager.api.request(path);
    t.same((await lab.get(path)).body, [], 'the changes happened during the listing');
    t.equal(response.headers.get('content-length'), String(Buffer.byteLength(before)));
    t.ok((await response.text()) === before, 'the listing shows none of them');
  });
}
