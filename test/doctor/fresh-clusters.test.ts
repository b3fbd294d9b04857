// Runs `weft doctor` on a fresh cluster for each fault of the system test. See
// `npm test -- --suite doctor`.
import { test } from 'tap';
import { checkFault, doctor, FAULTS, startWard } from '../support/lab/doctor-faults.ts';

for (const fault of FAULTS) {
  await test(fault.name, { timeout: 600_000 }, async (t) => {
    const ward = await startWard(t);
    t.same((await doctor(ward.agents[1])).findings, [], 'the new cluster is healthy');
    await checkFault(t, ward, fault);
  });
}
