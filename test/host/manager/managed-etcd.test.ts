import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { ManagedEtcd } from '../../../src/host/manager/managed-etcd.ts';
import { ManagerFiles, type ManagerPeer } from '../../../src/host/manager/manager-files.ts';

const peer = (name: string): ManagerPeer => ({ nodeId: name, address: `${name}:2377` });

test('concurrent updates of the manager list save every manager and open an etcd peer tunnel to each manager', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'weft-')); // Socket paths must be short.
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  const files = new ManagerFiles(directory);
  const members = await ManagedEtcd.open(
    files,
    {
      runDirectory: directory,
      log: SILENT_LOG,
      addressOf: () => undefined,
      roundTripOf: () => 0,
      trust: () => t.fail('no manager is to be reached'),
      onLost: () => t.fail('no member runs'),
    } as never,
    'a',
  );
  t.teardown(() => members.release());
  const peers = ['a', 'b', 'c', 'd', 'e'].map(peer);
  // Concurrent updates happen when several workers are promoted in quick succession.
  await Promise.all([3, 4, 5].map((count) => members.setPeers(peers.slice(0, count))));
  t.same(JSON.parse(readFileSync(files.peersFile, 'utf8')), peers);
  const sockets = readdirSync(join(directory, 'etcd')).join();
  for (const name of ['b', 'c', 'd', 'e']) t.match(sockets, name, `etcd finds ${name}`);
});
