import { addressOf, setsockopt } from './ffi.ts';
import { SOL_SOCKET } from './kernel-constants.ts';

// 64-bit sizes of `struct sock_filter` and `struct sock_fprog` (linux/filter.h).
const SOCK_FILTER_BYTES = 8;
const SOCK_FPROG_BYTES = 16;

/** Instruction of classic BPF. A comparison skips `ifTrue` or `ifFalse` instructions. */
export type FilterInstruction = readonly [
  operation: number,
  operand: number,
  ifTrue?: number,
  ifFalse?: number,
];

/** Attaches a classic BPF program through a socket option. Returns the result of setsockopt(2). */
export function attachFilter(
  fd: number,
  option: number,
  program: readonly FilterInstruction[],
): number {
  // `sock_fprog` and the instructions share a buffer, so neither is collected during the call.
  const bytes = new Uint8Array(SOCK_FPROG_BYTES + program.length * SOCK_FILTER_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint16(0, program.length, true);
  view.setBigUint64(8, BigInt(addressOf(bytes) + SOCK_FPROG_BYTES), true);
  for (const [index, [operation, operand, ifTrue = 0, ifFalse = 0]] of program.entries()) {
    const at = SOCK_FPROG_BYTES + index * SOCK_FILTER_BYTES;
    view.setUint16(at, operation, true);
    view.setUint8(at + 2, ifTrue);
    view.setUint8(at + 3, ifFalse);
    view.setInt32(at + 4, operand, true);
  }
  return setsockopt(fd, SOL_SOCKET, option, bytes, SOCK_FPROG_BYTES);
}
