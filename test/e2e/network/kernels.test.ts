// Runs the tests of the packet path in an emulated machine under Debian's kernels.
//
//   KERNELS       space-separated kernel series (default 6.1, the oldest that weft supports)
//   PACKET_SHARE  fraction of the full traffic volume to send (default 0.04). Only the full
//                 volume selects all kinds of networks, and the longer test of the fast path.
import { execFileSync } from 'node:child_process';
import { test } from 'tap';
import { canMakeLab } from '../../support/lab/lab.ts';

const { KERNELS = '6.1', PACKET_SHARE = '0.04' } = process.env;
const MACHINE = 'scripts/kernel-machine.mjs';
const PRELOAD = '--import=./scripts/test-preload.mjs';
const IS_FULL = Number(PACKET_SHARE) >= 1;
const PROGRAMS = [
  'test/dataplane/fast-path/programs.test.ts',
  'test/e2e/network/packet-path.test.ts',
  ...(IS_FULL
    ? ['test/dataplane/fast-path/both-paths.test.ts', 'test/e2e/network/fast-path.test.ts']
    : []),
];
/** Timeout for one kernel's tests. Allows for the full traffic volume on a busy machine. */
const TIMEOUT_MS = 3_600_000;
/** Programs that those tests start. Under the emulator, Node's type stripper takes minutes, and can abort. */
const HELPERS = ['test-client', 'traffic-server'].map((name) => `test/support/traffic/${name}.ts`);

const environment = [
  `PACKET_SHARE=${PACKET_SHARE}`,
  `TEST_FILES='${PROGRAMS.join(' ')}'`,
  'FAST_PATH_RUNS=1',
  'IS_EMULATED=1',
  `IS_SMOKE_TEST=${!IS_FULL}`,
  `TAP_TIMEOUT=${TIMEOUT_MS / 1_000}`,
  `WEFT_PROGRAM='${process.env.WEFT_PROGRAM ?? ''}'`,
].join(' ');

test('the data plane forwards packets under each selected Linux kernel version', {
  skip: !canMakeLab() && 'needs root',
  timeout: 0,
}, async (t) => {
  execFileSync(process.execPath, ['scripts/precompile.mjs', ...PROGRAMS, ...HELPERS]);
  for (const series of KERNELS.split(' ')) {
    // One process runs all files, because booting and loading modules take most of the time.
    const command = `${environment} '${process.execPath}' ${PRELOAD} scripts/import-tests.mjs`;
    // With one emulated core, the smoke test leaves the host's other core to the tests beside it.
    const env = { ...process.env, ...(!IS_FULL && { KERNEL_CORES: '1' }) };
    const options = { env, timeout: TIMEOUT_MS, buffered: false };
    await t.spawn(process.execPath, [MACHINE, series, command], options, `Linux ${series}`);
  }
});
