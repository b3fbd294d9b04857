/** Files of /proc/net in any network namespace. */
import { constants, readFile, readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { lseek } from './ffi.ts';
import { type KeptDescriptors, type Lend, lendOnce } from './netns-descriptors.ts';
import type { Wanted } from './run-in-netns.ts';

// Constant from linux/fs.h.
const SEEK_SET = 0;

/** Reads a file such as `udp6` in the thread pool. Throws if the file or the namespace is missing. */
export function readNetFile(
  name: string,
  netnsPath: string,
  lend: Lend = lendOnce,
): Promise<string> {
  return lend(netnsPath, netFile(name), (fd) => promisify(readFile)(rewound(fd), 'latin1'));
}

/** Reads a short file at once if `kept` has it open, and otherwise opens it there first. */
export function readKeptNetFile(
  name: string,
  netnsPath: string,
  kept: KeptDescriptors,
): string | Promise<string> {
  const read = (fd: number): string => readFileSync(rewound(fd), 'latin1');
  const fd = kept.peek(netnsPath, netFile(name));
  return fd === undefined ? kept.lend(netnsPath, netFile(name), read) : read(fd);
}

function netFile(name: string): Wanted {
  return { kind: 'file', path: `/proc/thread-self/net/${name}`, flags: constants.O_RDONLY };
}

function rewound(fd: number): number {
  lseek(fd, 0, SEEK_SET);
  return fd;
}
