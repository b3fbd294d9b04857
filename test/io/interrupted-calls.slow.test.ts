// System calls that a signal interrupts, although the handler has SA_RESTART.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { setImmediate as endOfTurn } from 'node:timers/promises';
import { test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { loadProgram } from '../../src/io/linux/bpf.ts';
import { close } from '../../src/io/linux/ffi.ts';
import { LinkEvents } from '../../src/io/linux/link-events.ts';
import { canMakeLab } from '../support/lab.ts';

const NEEDS_ROOT = { skip: !canMakeLab() && 'needs root' };
/** Program that keeps the verifier busy: 50,000 times `r0 = 0`, then `exit`. */
const LONG_PROGRAM = Buffer.from(`${'b700000000000000'.repeat(50_000)}9500000000000000`, 'hex');

/** Sends this process the signals in turn, and resolves after the last. */
async function receive(signals: readonly string[]): Promise<void> {
  const script = signals.map((signal) => `sleep 0.02; kill -${signal} ${process.pid}`).join('\n');
  await once(spawn('sh', ['-c', script], { stdio: 'ignore' }), 'exit');
}

test('a BPF program loads while signals arrive', NEEDS_ROOT, async (t) => {
  let signals = 0;
  const count = () => signals++;
  process.on('SIGWINCH', count);
  t.teardown(() => void process.off('SIGWINCH', count));
  let isDone = false;
  void receive(Array(20).fill('WINCH')).then(() => {
    isDone = true;
  });
  while (!isDone) {
    close(loadProgram({ name: 'weft_long', code: LONG_PROGRAM, license: 'GPL', maps: [] }));
    await endOfTurn();
  }
  t.ok(signals > 0);
});

test('a wait for an interface outlasts a pause of the process', NEEDS_ROOT, async (t) => {
  const warnings: unknown[] = [];
  const links = new LinkEvents({ ...SILENT_LOG, warn: (fields) => warnings.push(fields) });
  const end = new AbortController();
  const waited = links.wait(() => false, end.signal);
  await receive(['STOP', 'CONT', 'STOP', 'CONT']);
  end.abort();
  await waited;
  t.same(warnings, []);
});
