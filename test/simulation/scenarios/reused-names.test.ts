// Tests the diagnostic commands while the tasks of a removed service are still stopping.
import { test } from 'tap';
import { createService } from '../scripts.ts';
import { STUBBORN } from '../sim-programs.ts';
import { withCluster } from '../simulate.ts';

test('a name means the new network or task, while the removed one still stops', (t) =>
  withCluster(2, async (bed) => {
    const { weft } = bed.manager.agent;
    const create = async (subnet: string) => {
      await weft('network', 'create', '--subnet', subnet, 'back');
      const flags = ['--network', 'back', '--stop-grace-period', '10m', STUBBORN];
      for (const name of ['web', 'db']) await createService(bed, name, ...flags);
    };
    await create('10.1.0.0/24');
    await weft('service', 'rm', 'web', 'db');
    await weft('network', 'rm', 'back');
    await create('10.2.0.0/24');
    t.match((await weft('endpoints')).stdout, '10.1.0.', 'the old tasks still exist');

    t.notMatch((await weft('endpoints', '--network', 'back')).stdout, '10.1.0.');
    t.match((await bed.manager.run('trace', 'web.1', 'db.1:80')).stdout, /SYN +10\.2\.0\./);
  }));
