import { join } from 'node:path';
import { test } from 'tap';
import { parseIpv4 } from '../../../src/core/net/address.ts';
import { SYSTEM_DISK } from '../../../src/io/disk.ts';
import { readVtepRecord, VTEP_KEY } from '../../../src/node/gossip/announcements.ts';
import { EndpointCache } from '../../../src/node/gossip/endpoint-cache.ts';
import { EndpointIndex } from '../../../src/node/gossip/endpoint-index.ts';
import { timerScope } from '../../support/scopes.ts';

const VALUE = { address: '192.0.2.1', port: 4789 };
const RECORD = { address: parseIpv4('192.0.2.1'), port: 4789 };

test('a VTEP with an invalid fast path port counts as a VTEP without one', (t) => {
  for (const fastPathPort of [0, 65_536, 1.5, '4790', null, {}]) {
    t.strictSame(readVtepRecord({ ...VALUE, fastPathPort }), RECORD);
  }
  t.end();
});

test("a restarted agent remembers its peers' fast path ports", async (t) => {
  const path = join(t.testdir(), 'endpoints.jsonl');
  const scope = timerScope();
  const deps = { scope, graceTimes: () => undefined, onChanged: () => {} };
  const first = new EndpointCache(
    { disk: SYSTEM_DISK, ...deps, view: new EndpointIndex('a') },
    { path },
  );
  const added = [{ key: VTEP_KEY, value: { ...VALUE, fastPathPort: 4790 } }];
  first.change({ node: 'b', added, changed: [], removed: [] });
  await first.flush();
  const view = new EndpointIndex('a');
  const second = new EndpointCache({ disk: SYSTEM_DISK, ...deps, view }, { path });
  await second.load();
  await scope.close();
  t.strictSame([...view.vteps()], [{ node: 'b', ...RECORD, fastPathPort: 4790 }]);
});
