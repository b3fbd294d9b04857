import { closeSync, constants, openSync } from 'node:fs';
import { check, ioctlBuffer, ioctlNumber } from './ffi.ts';
import { O_CLOEXEC } from './kernel-constants.ts';

// Constants from asm-generic/ioctls.h.
const TIOCSWINSZ = 0x5414;
const TIOCGPTPEER = 0x5441;
const TIOCSPTLCK = 0x4004_5431;

const FLAGS = constants.O_RDWR | constants.O_NOCTTY | O_CLOEXEC;

/** Opens both sides of a new pseudoterminal (pty(7)). `device` is the side for a program. */
export function openPseudoterminal(): { readonly master: number; readonly device: number } {
  const master = openSync('/dev/ptmx', FLAGS);
  try {
    check(ioctlBuffer(master, TIOCSPTLCK, new Uint8Array(4)), 'ioctl', 'unlock a terminal');
    const device = check(ioctlNumber(master, TIOCGPTPEER, FLAGS), 'ioctl', 'open a terminal');
    return { master, device };
  } catch (error) {
    closeSync(master);
    throw error;
  }
}

/** Sets the size, which sends SIGWINCH to the terminal's foreground processes. */
export function setTerminalSize(master: number, rows: number, columns: number): void {
  const winsize = new Uint8Array(Uint16Array.of(rows, columns, 0, 0).buffer);
  check(ioctlBuffer(master, TIOCSWINSZ, winsize), 'ioctl', 'resize a terminal');
}
