import { readFileSync, writeFileSync } from 'node:fs';
import { access } from 'node:fs/promises';
import { lockProgramPages } from '../linux/program-pages.ts';
import { ALLOWANCES, Governor } from './governor.ts';
import { THREAD_PREFIX, threadsOf } from './process-threads.ts';
import {
  isRealTime,
  ORDINARY,
  priorityState,
  setLevel,
  setPriorityState,
  THIS_THREAD,
} from './real-time.ts';

/** Interval between checks of the control thread's allowance. */
const CHECK_INTERVAL_MS = 1_000;
const OOM_SCORE_FILE = '/proc/self/oom_score_adj';
/** Bias of the OOM killer, as in the systemd unit. */
const OOM_SCORE = -900;

/**
 * Gives this process the CPU, disk and memory before the host's workloads, as far as the host
 * allows. Call it on the control thread, before any other thread of weft starts.
 */
export function favorAgent(): void {
  setPriorityState({});
  void access('/'); // The first such call starts libuv's threads.
  // The control thread waits for Node's own threads, which collect its garbage and write its files.
  const list = () =>
    threadsOf(process.pid)
      .filter(({ id, name }) => id === process.pid || !name.startsWith(THREAD_PREFIX))
      .map(({ id }) => id);
  const governor = new Governor(ALLOWANCES.control, { list });
  const isLockRefused = !lockProgramPages();
  const pace = (): void => {
    governor.pace(performance.now() | 0);
    setPriorityState({ refusal: governor.refusal, isLockRefused });
  };
  pace();
  setInterval(pace, CHECK_INTERVAL_MS).unref();
  avoidOomKiller();
}

/**
 * Runs `start`, which starts a thread with its own {@link Governor}. That thread has the caller's
 * priority while it loads its code.
 */
export function startFavored<Thread>(start: () => Thread): Thread {
  if (priorityState() === undefined || !isRealTime(THIS_THREAD)) return start();
  setLevel(THIS_THREAD, ALLOWANCES.control.level, true);
  try {
    return start();
  } finally {
    setLevel(THIS_THREAD, ALLOWANCES.control.level);
  }
}

/** Runs `work` on the control thread as an ordinary thread, for a call that spins on a lock. */
export function withoutPriority(work: () => void): void {
  const isFavored = priorityState() !== undefined && isRealTime(THIS_THREAD);
  if (isFavored) setLevel(THIS_THREAD, ORDINARY);
  try {
    work();
  } finally {
    if (isFavored) setLevel(THIS_THREAD, ALLOWANCES.control.level);
  }
}

/** Keeps a bias that a service manager or a kubelet has chosen. Tasks reset a negative one. */
function avoidOomKiller(): void {
  try {
    if (Number(readFileSync(OOM_SCORE_FILE, 'latin1')) === 0) {
      writeFileSync(OOM_SCORE_FILE, String(OOM_SCORE));
    }
  } catch {
    // Some sandboxes grant everything else but withhold CAP_SYS_RESOURCE, and no user can change that.
  }
}
