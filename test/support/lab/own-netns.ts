import type { Test } from 'tap';
import { check, close, open, setns } from '../../../src/io/linux/ffi.ts';
import { CLONE_NEWNET } from '../../../src/io/linux/kernel-constants.ts';
import { createNetns, deleteNetns, netnsPath } from '../../../src/io/linux/netns.ts';
import { uniqueHex } from '../unique.ts';
import { commandsIn } from './netns-commands.ts';

// Constant from fcntl.h.
const O_RDONLY = 0;

/**
 * Moves this thread into a network namespace until the test ends. Netlink and /proc follow the
 * thread's namespace.
 */
export function enterNetns(t: Test, name: string): void {
  t.teardown(enter(netnsPath(name)));
}

/** Runs the synchronous `work` in a namespace. Unlike an agent, a test may move its main thread. */
export function inNetns<Result>(path: string, work: () => Result): Result {
  const leave = enter(path);
  try {
    return work();
  } finally {
    leave();
  }
}

/** Moves the test into a new namespace. Returns a function that runs a shell script there. */
export async function enterNewNetns(t: Test): Promise<(script: string) => Promise<string>> {
  const name = `weft-t${uniqueHex(4)}`;
  await createNetns(name);
  t.teardown(() => deleteNetns(name));
  enterNetns(t, name);
  return (script) => commandsIn(name)(['sh', '-ec', script]);
}

/** Returns the function that leaves the namespace again. */
function enter(path: string): () => void {
  const before = check(open('/proc/self/ns/net', O_RDONLY), 'open', 'open the current namespace');
  const fd = check(open(path, O_RDONLY), 'open', `open ${path}`);
  check(setns(fd, CLONE_NEWNET), 'setns', `enter ${path}`);
  close(fd);
  return () => {
    check(setns(before, CLONE_NEWNET), 'setns', 'return to the original namespace');
    close(before);
  };
}
