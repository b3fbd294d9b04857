import type { Test } from 'tap';
import { check, close, open, setns } from '../../../src/io/linux/ffi.ts';
import { createNetns, deleteNetns, netnsPath, runInNetns } from '../../../src/io/linux/netns.ts';
import { uniqueHex } from '../unique.ts';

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

/** Moves the test into a new namespace. Returns a function that runs a shell script there. */
export async function enterNewNetns(t: Test): Promise<(script: string) => Promise<string>> {
  const name = `weft-t${uniqueHex(4)}`;
  await createNetns(name);
  t.teardown(() => deleteNetns(name));
  enterNetns(t, name);
  return (script) => runInNetns(name)(['sh', '-ec', script]);
}

function enter(path: string): void {
  const fd = check(open(path, O_RDONLY), 'open', `open ${path}`);
  check(setns(fd, CLONE_NEWNET), 'setns', `enter ${path}`);
  close(fd);
}
