import { randomUUID } from 'node:crypto';
import { ETCD_TXN_OPS } from '../etcd-access.ts';
import type { EtcdVersion } from './member-version.ts';
import { CLIENT_SOCKET, peerUrl } from './peer-socket.ts';

/** Mode in which a member starts. If it runs or has data, only `force-new` has an effect. */
export type MemberStart =
  /** Starts as the only member of a new etcd cluster. */
  | { readonly kind: 'new' }
  /** Joins with the names that `MemberList.invite` returned. After a failure, invite again. */
  | {
      readonly kind: 'join';
      readonly members: readonly string[];
      readonly cluster?: EtcdVersion | undefined;
    }
  /** Restarts the etcd member from its existing data. */
  | { readonly kind: 'resume' }
  /**
   * Restarts the etcd member from its data and removes all other members, to recover from a loss of
   * quorum. Writes that only other members stored are lost. Use this mode once, then `resume`.
   */
  | { readonly kind: 'force-new' };

export const MEMBER_FLAGS: readonly string[] = [
  // With these settings, a Raft election starts 0.75 to 1.5 s after the etcd leader fails. They
  // also serve distant members, since each phase of an election needs one round trip. A member that
  // misses heartbeats only holds a pre-vote, which those that hear the leader refuse.
  '--heartbeat-interval=100',
  '--election-timeout=750',
  '--pre-vote',
  `--max-txn-ops=${ETCD_TXN_OPS}`,
  // 10 MiB is the largest request size that etcd recommends (etcdserver/server.go).
  `--max-request-bytes=${10 * 1024 * 1024}`,
  // etcd's database quota is twice the history that accumulates between compactions, assuming 100
  // transactions of 2 KB per second.
  `--quota-backend-bytes=${4 * 1024 ** 3}`,
  // etcd retains enough history for a manager to resume its watches after a partition of one hour.
  '--auto-compaction-mode=periodic',
  '--auto-compaction-retention=90m',
  // Take snapshots often, because etcd keeps Raft entries in memory until the next snapshot.
  '--snapshot-count=10000',
  '--enable-grpc-gateway=false',
  '--logger=zap',
  '--log-outputs=stderr',
  '--log-level=warn',
];

/** Returns a member's flags besides {@link MEMBER_FLAGS}. It listens only on Unix sockets. */
export function memberFlags(
  name: string,
  dataDirectory: string,
  start: MemberStart,
): readonly string[] {
  const client = `unix://${CLIENT_SOCKET}`;
  const members = start.kind === 'join' ? start.members : [name];
  return [
    `--name=${name}`,
    `--data-dir=${dataDirectory}`,
    `--listen-peer-urls=${peerUrl(name)}`,
    `--initial-advertise-peer-urls=${peerUrl(name)}`,
    `--listen-client-urls=${client}`,
    `--advertise-client-urls=${client}`,
    `--initial-cluster=${members.map((member) => `${member}=${peerUrl(member)}`).join(',')}`,
    // etcd derives the IDs of the cluster and its first member from this token and the names.
    `--initial-cluster-token=${randomUUID()}`,
    // Without `existing`, a member that has no data would bootstrap its own cluster.
    `--initial-cluster-state=${start.kind === 'new' ? 'new' : 'existing'}`,
    ...(start.kind === 'force-new' ? ['--force-new-cluster'] : []),
  ];
}
