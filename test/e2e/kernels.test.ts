// Runs the tests of the packet path in an emulated machine under Debian's kernels.
//
//   KERNELS       space-separated kernel series (default 6.1, the oldest that weft supports)
//   PACKET_SHARE  fraction of the full traffic volume to send (default 0.04). The full volume
//                 also selects the longer test of the fast path.
import { test } from 'tap';
import { canMakeLab } from '../support/lab.ts';

const { KERNELS = '6.1', PACKET_SHARE = '0.04' } = process.env;
const MACHINE = 'scripts/kernel-machine.mjs';
const IS_FULL = Number(PACKET_SHARE) >= 1;
const PROGRAMS = [
  'test/fast-path/programs.slow.test.ts',
  'test/e2e/packet-path.test.ts',
  ...(IS_FULL ? ['test/e2e/fast-path.test.ts'] : []),
];
/** Timeout for one kernel's tests. Allows for the full traffic volume on a busy machine. */
const TIMEOUT_MS = 3_600_000;

const environment = [
  `PACKET_SHARE=${PACKET_SHARE}`,
  'FAST_PATH_RUNS=1',
  'IS_EMULATED=1',
  `TAP_TIMEOUT=${TIMEOUT_MS / 1_000}`,
  `WEFT_PROGRAM='${process.env.WEFT_PROGRAM ?? ''}'`,
  `NODE_COMPILE_CACHE='${process.env.NODE_COMPILE_CACHE ?? ''}'`,
].join(' ');

test('the data plane forwards packets under each selected Linux kernel version', {
  skip: !canMakeLab() && 'needs root',
  timeout: 0,
}, async (t) => {
  for (const series of KERNELS.split(' ')) {
    for (const program of PROGRAMS) {
      const command = `${environment} '${process.execPath}' ${program}`;
      const options = { timeout: TIMEOUT_MS, buffered: false };
      const name = `${program} on Linux ${series}`;
      await t.spawn(process.execPath, [MACHINE, series, command], options, name);
    }
  }
});
