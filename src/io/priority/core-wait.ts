import { openSync, readSync } from 'node:fs';

const ZERO = 0x30;
const SPACE = 0x20;
/** Number of digits that distinguish nanoseconds from microseconds. */
const NANO_DIGITS = 3;

/**
 * Opens the clock of the time for which the calling thread has had work but no core. It counts
 * microseconds in 32 bits, and ends with the thread. Returns undefined if the kernel lacks it.
 */
export function openWaitClock(): (() => number) | undefined {
  let fd: number;
  try {
    fd = openSync('/proc/thread-self/schedstat', 'r');
  } catch {
    return undefined;
  }
  const text = Buffer.alloc(64);
  return () => {
    readSync(fd, text, 0, text.length, 0);
    const start = text.indexOf(SPACE) + 1;
    const end = text.indexOf(SPACE, start) - NANO_DIGITS;
    let waitedUs = 0;
    for (let at = start; at < end; at += 1) {
      waitedUs = (Math.imul(waitedUs, 10) + (text[at] ?? ZERO) - ZERO) | 0;
    }
    return waitedUs;
  };
}
