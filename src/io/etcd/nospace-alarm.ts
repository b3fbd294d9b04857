import type { EtcdClient } from './etcd-client.ts';
import { EtcdError } from './etcd-error.ts';
import { nameOfPeerUrl } from './peer-socket.ts';

/** etcd rewrites all of its database. */
const DEFRAGMENT_TIMEOUT_MS = 120_000;

/**
 * Makes etcd writable again after its database has reached `--quota-backend-bytes`. All members refuse writes with
 * NO_SPACE then, until somebody clears the alarm of the member that was full. Each manager compacts the history,
 * defragments its own member and clears that member's alarm. Nobody does that for a member that is absent or removed:
 * any manager clears such an alarm, once its own member has room.
 *
 * Watchers that are behind hear of a gap. If there is still no room, the next write raises the alarm again.
 *
 * @param endpoint - Of this host's member: one of the client's.
 * @param isAbsent - Checks whether nobody can make room on a member, by its name.
 * @returns whether there was an alarm
 * @throws {StoreError} STORE_NO_QUORUM, STORE_CLOSED
 * @throws {EtcdError} if etcd cannot do it, such as for want of room on the disk: it needs as much again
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
    // Another manager was faster.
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
