import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { createNetns, deleteNetns, netnsPath } from '../../../src/io/linux/netns.ts';
import { readOwnSysctl, writeSysctls } from '../../../src/io/linux/sysctls.ts';
import { favorAgent } from '../../../src/io/priority/agent-priority.ts';
import { threadsOf } from '../../../src/io/priority/process-threads.ts';
import { isRealTime } from '../../../src/io/priority/real-time.ts';
import { enterNetns } from '../../support/lab/own-netns.ts';
import { uniqueHex } from '../../support/unique.ts';

const AS_ROOT = { skip: process.getuid?.() !== 0 && 'needs root' };
const KEY = 'net/ipv4/conf/lo/forwarding';
/** Spaces after a value, which make its write stand out among a thread's others. */
const PADDING = ' '.repeat(4_000);

/** Sums the bytes that the real-time threads of this process have written. */
function realTimeBytes(): number {
  return threadsOf(process.pid)
    .filter(({ id }) => isRealTime(id))
    .map(({ id }) => /wchar: (\d+)/.exec(readFileSync(`/proc/self/task/${id}/io`, 'utf8'))![1])
    .reduce((sum, bytes) => sum + Number(bytes), 0);
}

test('no real-time thread writes a sysctl, since that can spin on a lock', AS_ROOT, async (t) => {
  const name = `weft-t${uniqueHex(4)}-sysctls`;
  await createNetns(name);
  t.teardown(() => deleteNetns(name));
  enterNetns(t, name);
  favorAgent();
  t.ok(isRealTime(process.pid));
  for (const [value, path] of [
    ['1', undefined],
    ['0', netnsPath(name)],
  ] as const) {
    const before = realTimeBytes();
    await writeSysctls({ 'net/ipv4/conf/absent/forwarding': '1', [KEY]: value + PADDING }, path);
    t.ok(realTimeBytes() - before < PADDING.length);
    t.equal(readOwnSysctl(KEY), value);
  }
  await t.rejects(writeSysctls({ [KEY]: 'x' }), {
    message: `Cannot set ${KEY} to x: write failed with EINVAL`,
  });
});
