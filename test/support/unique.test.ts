import { test } from 'tap';
import { reserveNumber, uniqueHex } from './unique.ts';

test('concurrent reservations get the lowest numbers, each once', async (t) => {
  const kind = uniqueHex(4);
  const reserve = () => reserveNumber(kind, 7, 9);
  t.same((await Promise.all([reserve(), reserve(), reserve()])).sort(), [7, 8, 9]);
  await t.rejects(reserve(), /other tests have all from 7 to 9/);
});
