import { test } from 'tap';
import { fromBigInt, INT64_MAX } from '../../../src/core/int64.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

test('the API refuses a 64-bit integer in place of an object', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  for (const field of ['Options', 'Labels', 'IPAM']) {
    t.match(await lab.post('/networks/create', { Name: 'app', [field]: fromBigInt(INT64_MAX) }), {
      status: 400,
      body: { message: field },
    });
  }
});
