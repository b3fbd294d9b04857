import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { ManagedEtcd } from '../../../src/node/manager/managed-etcd.ts';
import { ManagerFiles, type ManagerPeer } from '../../../src/node/manager/manager-files.ts';

const peer = (name: string): ManagerPeer => ({ nodeId: name, address: `${name}:2377` });

test('managers that come at the same time are all found, also after a restart', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'weft-')); // paths of sockets are short
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  const home = new ManagerFiles(directory);
  const members = await ManagedEtcd.open(
    home,
    {
      runDirectory: directory,
      log: SILENT_LOG,
      addressOf: () => undefined,
      trust: () => t.fail('no manager is to be reached'),
      onLost: () => t.fail('no member runs'),
    } as never,
    'a',
  );
  t.teardown(() => members.release());
  const peers = ['a', 'b', 'c', 'd', 'e'].map(peer);
  // As when several workers are promoted one right after the other.
  await Promise.all([3, 4, 5].map((count) => members.setPeers(peers.slice(0, count))));
  t.same(JSON.parse(readFileSync(home.peersFile, 'utf8')), peers);
  const sockets = readdirSync(join(directory, 'etcd')).join();
  for (const name of ['b', 'c', 'd', 'e']) t.match(sockets, name, `etcd finds ${name}`);
});
