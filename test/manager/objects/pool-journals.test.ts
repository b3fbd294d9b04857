import { test } from 'tap';
import { formatIpv4 } from '../../../src/core/net/address.ts';
import { JOURNALED_POOL_MIN } from '../../../src/ipam/pool-journal.ts';
import { poolJournalKey, poolKey, recordKey } from '../../../src/manager/state/record-keys.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

test('a new leader merges the journal of a pool, and releases the addresses of tasks that an older leader has deleted', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const IPAM = { Config: [{ Subnet: '10.9.0.0/16' }] };
  const networkId = (await lab.post('/networks/create', { Name: 'app', IPAM })).body.Id;
  for (const [name, replicas] of Object.entries({ many: JOURNALED_POOL_MIN, lost: 3, gone: 2 })) {
    await lab.post('/services/create', serviceSpec(name, replicas, { networks: ['app'] }));
    await lab.time.advance(200);
  }
  await lab.delete('/services/gone');
  const { state } = lab.manager;
  t.equal(state.get(poolJournalKey(networkId))?.released.length, 3);
  const lost = [...state.all('tasks')].filter(({ serviceName }) => serviceName === 'lost');
  lab.manager.follow();
  await lab.store.transact(
    [],
    lost.map(({ id }) => ({ kind: 'delete', key: recordKey('tasks', id) })),
  );

  lab.manager.lead();
  await lab.time.advance(200);
  await lab.restartManager();
  await lab.time.advance(200);

  const after = lab.manager.state;
  const held = [
    ...[...after.all('tasks')].map(({ id, attachments }) => `${attachments[0]?.address} ${id}`),
    ...[...after.all('services')].map(({ id, vips }) => `${vips[0]?.address} ${id}`),
  ];
  const allocated = after
    .get(poolKey(networkId))
    ?.allocations.filter(([, kind]) => kind !== 'gateway')
    .map(([address, , holder]) => `${formatIpv4(address)} ${holder}`);
  t.equal(held.length, JOURNALED_POOL_MIN + 3 + 2);
  t.same(allocated?.sort(), held.sort());
  t.equal(after.get(poolJournalKey(networkId)), undefined);
});
