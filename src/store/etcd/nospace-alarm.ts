import type { EtcdClient } from './etcd-client.ts';
import { EtcdError } from './etcd-error.ts';
import { nameOfPeerUrl } from './peer-socket.ts';

/** Timeout for compaction, and for defragmentation, which rewrites the whole database. */
const DEFRAGMENT_TIMEOUT_MS = 120_000;

/**
 * Clears etcd's NOSPACE alarm, which blocks all writes after a database has reached
 * `--quota-backend-bytes`. Compacts the history, defragments this host's member and clears that
 * member's alarm. Then clears the alarms of absent and removed members.
 *
 * Watchers that lag behind the compaction miss changes. If the database is still full, the next
 * write raises the alarm again.
 *
 * @param endpoint - URL of this host's member. Must be one of the client's endpoints.
 * @param isAbsent - Checks whether the named member has no manager that could free its space.
 * @returns true if an alarm was active
 * @throws {StoreError} STORE_NO_QUORUM if no etcd member completes the request in time
 * @throws {StoreError} STORE_CLOSED if the etcd client is closed
 * @throws {EtcdError} if etcd fails, for example because the disk has no room for a second copy of
 *   the database
 */
export async function clearSpaceAlarm(
  client: EtcdClient,
  endpoint: string,
  isAbsent: (name: string) => boolean,
): Promise<boolean> {
  const { errors, header } = await client.callAt(endpoint, 'Maintenance/Status', {});
  if (!errors.some((text) => text.includes('NOSPACE'))) return false;
  const compaction = { revision: Number(header.revision), physical: true };
  try {
    await client.callAt(endpoint, 'KV/Compact', compaction, DEFRAGMENT_TIMEOUT_MS);
  } catch (error) {
    // Another manager has already compacted etcd's history up to this revision.
    if (!(error instanceof EtcdError && error.detail.code === 'COMPACTED')) throw error;
  }
  await client.callAt(endpoint, 'Maintenance/Defragment', {}, DEFRAGMENT_TIMEOUT_MS);
  const { members } = await client.call('Cluster/MemberList', {});
  const others = new Set(
    members
      .filter(
        ({ ID, peerURLs: [url = ''] }) => ID !== header.memberId && !isAbsent(nameOfPeerUrl(url)),
      )
      .map(({ ID }) => ID),
  );
  const all = { action: 'GET', memberID: '0', alarm: 'NONE' } as const;
  const { alarms } = await client.call('Maintenance/Alarm', all);
  for (const { memberID, alarm } of alarms) {
    if (alarm !== 'NOSPACE' || others.has(memberID)) continue;
    await client.call('Maintenance/Alarm', { action: 'DEACTIVATE', memberID, alarm });
  }
  return true;
}
