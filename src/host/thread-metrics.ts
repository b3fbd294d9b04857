import type { Metrics, Sample } from '../io/metrics.ts';
import {
  DNS_THREAD_NAME,
  PACKET_THREAD_NAME,
  threadsOf,
  waitSecondsOf,
} from '../io/priority/process-threads.ts';
import { isRealTime } from '../io/priority/real-time.ts';
import type { MembershipChanges } from './membership-changes.ts';

/** Threads of one process that share the label `thread`. */
interface Labeled {
  readonly label: string;
  readonly pid: number;
  readonly ids: readonly number[];
}

export function addThreadMetrics(
  metrics: Metrics,
  membership: Pick<MembershipChanges, 'manager'>,
  stateDirectory: string,
): void {
  const each = (read: (threads: Labeled) => number | boolean | undefined) => async () => {
    const etcd = membership.manager === undefined ? [] : await etcdThreads(stateDirectory);
    return [...agentThreads(), ...etcd].map((one): Sample => [one.label, read(one)]);
  };
  metrics.add({
    'weft_thread_wait_seconds_total{thread}': {
      help: 'Time for which a thread had work but no core: control, dns, packets-N, or the sum of managed etcd.',
      read: each(({ pid, ids }) => {
        const waits = ids.flatMap((id) => waitSecondsOf(pid, id) ?? []);
        return waits.length === 0 ? undefined : waits.reduce((sum, seconds) => sum + seconds);
      }),
    },
    'weft_thread_real_time{thread}': {
      help: '1 if the thread has real-time priority; 0 if that is off, refused or used up.',
      read: each(({ ids }) => ids.every(isRealTime)),
    },
  });
}

function agentThreads(): Labeled[] {
  const { pid } = process;
  const threads = threadsOf(pid);
  const named = (wanted: string) => threads.filter(({ name }) => name === wanted);
  return [
    { label: 'control', pid, ids: [pid] },
    ...named(PACKET_THREAD_NAME).map(({ id }, at) => ({ label: `packets-${at}`, pid, ids: [id] })),
    // A new DNS thread may start before the old one has exited.
    ...named(DNS_THREAD_NAME)
      .slice(-1)
      .map(({ id }) => ({ label: 'dns', pid, ids: [id] })),
  ];
}

async function etcdThreads(stateDirectory: string): Promise<Labeled[]> {
  const { ManagerFiles } = await import('./manager/manager-files.ts');
  const { MemberProcess } = await import('../store/etcd/member-process.ts');
  const member = new MemberProcess(new ManagerFiles(stateDirectory).memberDirectory);
  const pid = (await member.find().catch(() => undefined))?.pid;
  return pid === undefined ? [] : [{ label: 'etcd', pid, ids: threadsOf(pid).map(({ id }) => id) }];
}
