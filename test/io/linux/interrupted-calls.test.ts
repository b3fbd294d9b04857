// System calls that a signal interrupts, although the handler has SA_RESTART.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import koffi from 'koffi';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { LinkEvents } from '../../../src/features/containers/node/link-events.ts';
import { Arena } from '../../../src/io/linux/arena.ts';
import { BpfAttributes } from '../../../src/io/linux/bpf.ts';
import { Epoll } from '../../../src/io/linux/epoll.ts';
import { EAGAIN, EINVAL } from '../../../src/io/linux/ffi.ts';
import { canMakeLab } from '../../support/lab/lab.ts';

const NEEDS_ROOT = { skip: !canMakeLab() && 'needs root' };

/** Sends this process the signals in turn, and resolves after the last. */
async function receive(signals: readonly string[]): Promise<void> {
  const script = signals.map((signal) => `sleep 0.02; kill -${signal} ${process.pid}`).join('\n');
  await once(spawn('sh', ['-c', script], { stdio: 'ignore' }), 'exit');
}

test('bpf(2) is repeated after EAGAIN, but not after another error and not forever', (t) => {
  /** Returns the result of a call that first fails with each of `errors`. */
  const resultAfter = (...errors: number[]): number => {
    let error = 0;
    const bpf = () => {
      error = errors.shift() ?? 0;
      return error === 0 ? 7 : -1;
    };
    return new BpfAttributes({ bpf, errno: () => error }).call(5);
  };
  t.equal(resultAfter(...Array(10).fill(EAGAIN)), 7);
  t.equal(resultAfter(EAGAIN, EINVAL), -1);
  t.equal(resultAfter(...Array(1_000).fill(EAGAIN)), -1);
  t.end();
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

test('a wait for packets outlasts a pause, even if V8 overwrites errno', async (t) => {
  t.capture(koffi, 'errno', () => EAGAIN);
  const epoll = new Epoll(new Arena(65_536));
  const paused = receive(['STOP', 'CONT']);
  t.equal(epoll.wait(2_000), 0);
  await paused;
  epoll.close();
  t.throws(() => epoll.wait(0), /epoll_wait failed/);
});
