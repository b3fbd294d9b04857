import { test } from 'tap';
import { classifyExit } from '../../../src/store/etcd/member-error.ts';

const WARNING =
  '{"level":"warn","ts":"2026-12-18T15:25:37.239Z","caller":"auth/store.go:1380","msg":"simple token is not cryptographically signed"}\n';

// The JSON lines and the panic are the last log lines of etcd 3.4.23 after each kind of failure.
for (const [what, log, expected] of [
  [
    'removed by the others',
    '{"level":"warn","ts":"2026-12-18T15:27:04.334Z","caller":"etcdserver/server.go:1078","msg":"server error","error":"the member has been permanently removed from the cluster"}\n' +
      '{"level":"warn","ts":"2026-12-18T15:27:04.334Z","caller":"etcdserver/server.go:1079","msg":"data-dir used by this member must be removed"}\n',
    { code: 'MEMBER_REMOVED' },
  ],
  [
    'with a changed byte in its log',
    '{"level":"fatal","ts":"2026-12-18T15:27:10.002Z","caller":"etcdmain/etcd.go:271","msg":"discovery failed","error":"walpb: crc mismatch","stacktrace":"main.main"}\n',
    { code: 'MEMBER_DATA_LOST', reason: 'discovery failed: walpb: crc mismatch' },
  ],
  [
    'joined again without the data that it had',
    'panic: tocommit(15) is out of range [lastIndex(0)]. Was the raft log corrupted, truncated, or lost?\n\n' +
      'goroutine 130 [running]:\ngo.etcd.io/etcd/raft.(*node).run(0xc00012a300)\n',
    {
      code: 'MEMBER_DATA_LOST',
      reason:
        'panic: tocommit(15) is out of range [lastIndex(0)]. Was the raft log corrupted, truncated, or lost?',
    },
  ],
  [
    'on a full disk',
    '{"level":"fatal","ts":"2026-12-18T15:35:44.700Z","caller":"backend/batch_tx.go:193","msg":"failed to commit tx","error":"write /mnt/snap/db: no space left on device"}\n',
    {
      code: 'MEMBER_FAILED',
      reason: 'failed to commit tx: write /mnt/snap/db: no space left on device',
    },
  ],
  [
    'with a flag that it does not know',
    'flag provided but not defined: -logger\nUsage:\n\n  etcd [flags]\n    Start an etcd server.\n',
    { code: 'MEMBER_FAILED', reason: 'flag provided but not defined: -logger' },
  ],
  [
    'not executed',
    'weft-etcd: 11: exec: /usr/bin/etcd: Permission denied\n',
    { code: 'MEMBER_FAILED', reason: 'weft-etcd: 11: exec: /usr/bin/etcd: Permission denied' },
  ],
  [
    'without memory, after an earlier error',
    '{"level":"error","msg":"earlier"}\nfatal error: runtime: out of memory\n\nruntime stack:\n',
    { code: 'MEMBER_FAILED', reason: 'fatal error: runtime: out of memory' },
  ],
  [
    'killed',
    'WARNING: 2026/12/18 15:35:44 grpc: addrConn.createTransport failed to connect\n',
    {
      code: 'MEMBER_FAILED',
      reason: 'it exited without logging an error, as happens on a full disk',
    },
  ],
] as const) {
  test(`the agent finds the cause of an etcd member's exit in its log: ${what}`, async (t) => {
    t.same(classifyExit(WARNING + log), expected);
  });
}
