import type { Test } from 'tap';
import { check, close, open, setns } from '../../../src/io/linux/ffi.ts';
import { netnsPath } from '../../../src/io/linux/netns.ts';

// Constants from sched.h and fcntl.h.
const CLONE_NEWNET = 0x4000_0000;
const O_RDONLY = 0;

/**
 * Moves this thread into a network namespace until the test ends. Netlink and /proc follow the
 * thread's namespace.
 */
export function enterNetns(t: Test, name: string): void {
  const before = check(
    open('/proc/thread-self/ns/net', O_RDONLY),
    'open',
    'open the current namespace',
  );
  enter(netnsPath(name));
  t.teardown(() => {
    check(setns(before, CLONE_NEWNET), 'setns', 'return to the original namespace');
    close(before);
  });
}

function enter(path: string): void {
  const fd = check(open(path, O_RDONLY), 'open', `open ${path}`);
  check(setns(fd, CLONE_NEWNET), 'setns', `enter ${path}`);
  close(fd);
}
