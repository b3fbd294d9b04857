import { randomUUID } from 'node:crypto';
import { ETCD_TXN_OPS } from '../store/etcd-access.ts';
import { CLIENT_SOCKET, peerUrl } from './peer-socket.ts';

/** How a member begins. One that runs, or has data, goes on with them whatever is said, but for `force-new`. */
export type MemberStart =
  /** As the only member of a new cluster. */
  | { readonly kind: 'new' }
  /** As one that was invited: `MemberList.invite` says who the members are. If it fails, ask that again. */
  | { readonly kind: 'join'; readonly members: readonly string[] }
  /** With the data that it has. */
  | { readonly kind: 'resume' }
  /**
   * With the data that it has, and without the other members: they are removed. For when too few of them are left
   * to agree on anything. What only they knew is lost. Say it once, and `resume` from then on.
   */
  | { readonly kind: 'force-new' };

/** What all members are started with. */
export const MEMBER_FLAGS: readonly string[] = [
  // Nobody leads for 0.75 to 1.5 s after a leader has died.
  '--heartbeat-interval=100',
  '--election-timeout=750',
  '--pre-vote',
  `--max-txn-ops=${ETCD_TXN_OPS}`,
  // The most that etcd recommends (etcdserver/server.go).
  `--max-request-bytes=${10 * 1024 * 1024}`,
  // Twice what 100 transactions of 2 KB a second leave behind until they are compacted.
  `--quota-backend-bytes=${4 * 1024 ** 3}`,
  // A manager that was cut off for an hour goes on with its watches where they were.
  '--auto-compaction-mode=periodic',
  '--auto-compaction-retention=90m',
  // Entries stay in memory until there is a snapshot.
  '--snapshot-count=10000',
  '--enable-grpc-gateway=false',
  '--logger=zap',
  '--log-outputs=stderr',
  '--log-level=warn',
];

/** What a member is started with beside {@link MEMBER_FLAGS}: it listens on unix sockets alone. */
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
    // What the ids of a cluster and its first member are made of, beside their names.
    `--initial-cluster-token=${randomUUID()}`,
    // Without data, etcd would begin a cluster of its own unless it is told that there is one.
    `--initial-cluster-state=${start.kind === 'new' ? 'new' : 'existing'}`,
    ...(start.kind === 'force-new' ? ['--force-new-cluster'] : []),
  ];
}
