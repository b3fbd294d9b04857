import type { FSWatcher } from 'node:fs';
import { readFile, readlink, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Clock } from '../core/capabilities.ts';
import { isRunning, type ProcessIdentity } from '../io/process.ts';
import {
  EXIT_FILE,
  PROCESS_FILE,
  parseExitFile,
  parseProcessFile,
  parseSupervisor,
} from './supervisor.ts';
import { RuntimeError, type TaskExit } from './task-runtime.ts';

/** Interval between checks that detect an exit even if the supervising shell was killed. */
const LIVENESS_INTERVAL_MS = 1_000;

/**
 * Timeout for a task's exit code file to appear after the task and its supervising shell have
 * exited. The timeout expires just before the next liveness check.
 */
const EXIT_FILE_GRACE_MS = 900;
/**
 * Timeout for a task's supervising shell to write the exit code to a file. The write takes
 * milliseconds, or seconds on an overloaded host.
 */
const SUPERVISOR_GRACE_MS = 10_000;

/** Maximum time that the children of an exited task may go on writing before they are killed. */
const OUTPUT_GRACE_MS = 200;
/** Timeout for an exited task's remaining output to reach the disk, which may hang. */
const OUTPUT_TIMEOUT_MS = 10_000;

/** Interval between checks whether the supervisor has written the last output and exited. */
const OUTPUT_POLL_INTERVAL_MS = 5;

/** Interval between reads of a starting task's pid file, in case inotify misses an event. */
const FALLBACK_POLL_INTERVAL_MS = 1_000;

/** Interval between checks that a process has entered its namespaces, which takes milliseconds. */
const START_POLL_INTERVAL_MS = 5;

/**
 * Detects the exit of a task's process, even across an agent restart. {@link ExitWatch.check} finds
 * the exit code that the task's supervising shell wrote. If that shell was killed, polling detects
 * the exit within seconds.
 */
export class ExitWatch {
  /** Resolves when the process has exited. Never rejects, and stays pending after `close`. */
  readonly exit: Promise<TaskExit>;
  readonly #clock: Clock;
  readonly #directory: string;
  readonly #identity: ProcessIdentity;
  readonly #timer: NodeJS.Timeout;
  #resolve: (exit: TaskExit) => void = () => {};
  #isClosed = false;
  #goneSinceMs: number | undefined;

  constructor(deps: { readonly clock: Clock }, directory: string, identity: ProcessIdentity) {
    this.#clock = deps.clock;
    this.#directory = directory;
    this.#identity = identity;
    this.exit = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    this.#timer = setInterval(() => void this.check(), LIVENESS_INTERVAL_MS);
  }

  /** Checks for an exit. Call on every change in the task's state directory. */
  async check(): Promise<void> {
    // The supervising shell writes the exit code file only after the task's process has exited.
    if (this.#isClosed || (await isRunning(this.#identity))) return;
    const exit = await readExit(this.#directory);
    if (exit === undefined) await this.#onGoneSilently();
    else this.#finish(exit);
  }

  async #onGoneSilently(): Promise<void> {
    const nowMs = this.#clock.nowMs();
    this.#goneSinceMs ??= nowMs;
    const supervisor = parseSupervisor(await readProcessText(this.#directory));
    const isWriting = supervisor !== undefined && (await isRunning(supervisor));
    const graceMs = isWriting ? SUPERVISOR_GRACE_MS : EXIT_FILE_GRACE_MS;
    if (this.#isClosed || nowMs - this.#goneSinceMs < graceMs) return;
    this.#finish({ exitCode: undefined, endedAtMs: this.#clock.epochMs() });
  }

  #finish(exit: TaskExit): void {
    this.close();
    this.#resolve(exit);
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#timer);
  }
}

/** Reads the pid file in a task's state directory. Undefined if the task never started. */
export async function readProcessFile(directory: string): Promise<ProcessIdentity | undefined> {
  return parseProcessFile(await readProcessText(directory));
}

/** Reads the exit that the supervisor has recorded in a task's state directory, if any. */
export async function readExit(directory: string): Promise<TaskExit | undefined> {
  const file = join(directory, EXIT_FILE);
  const exitCode = parseExitFile(await readFile(file, 'utf8').catch(() => ''));
  const stats = await stat(file).catch(() => undefined);
  if (exitCode === undefined || stats === undefined) return undefined;
  return { exitCode, endedAtMs: Math.round(stats.mtimeMs) };
}

/**
 * Waits until all stdout and stderr of an exited task is in its output files. The task's
 * supervising shell exits at that moment.
 *
 * @param directory - State directory of the task.
 * @param killAll - Kills the task's remaining processes, which may hold the output pipes open.
 * @returns false on timeout
 */
export async function awaitLastOutput(
  directory: string,
  killAll: () => Promise<void>,
): Promise<boolean> {
  const supervisor = parseSupervisor(
    await readFile(join(directory, PROCESS_FILE), 'utf8').catch(() => ''),
  );
  if (supervisor === undefined || (await awaitEnd(supervisor, OUTPUT_GRACE_MS))) return true;
  await killAll();
  return await awaitEnd(supervisor, OUTPUT_TIMEOUT_MS);
}

/**
 * Waits for a task's supervising shell to write the pid file. Returns the pid, start time and boot
 * id of the task's process.
 *
 * @param directory - State directory of the task, watched by `watcher`.
 * @param ended - Resolves when the supervising shell has exited.
 * @throws {RuntimeError} if the shell exits without writing the file
 */
export async function awaitProcess(
  directory: string,
  watcher: FSWatcher,
  ended: Promise<void>,
): Promise<ProcessIdentity> {
  let hasEnded = false;
  void ended.then(() => {
    hasEnded = true;
  });
  for (;;) {
    // Subscribe first, because the pid file may appear between the read and the wait.
    const change = new Promise<void>((resolve) => watcher.once('change', () => resolve()));
    const wasEnded = hasEnded;
    const identity = await readProcessFile(directory);
    if (identity !== undefined) return identity;
    if (wasEnded) {
      throw new RuntimeError({ code: 'START_FAILED', reason: 'its supervisor exited early' });
    }
    // Also poll for the pid file, in case inotify misses an event.
    const pollTimer = delay(FALLBACK_POLL_INTERVAL_MS);
    await Promise.race([change, ended, pollTimer]);
  }
}

/**
 * Waits until a task's main process has entered the task's namespaces. Until then, `/proc/PID/net`
 * shows the host's connections.
 *
 * @param kinds - Namespace names under `/proc/PID/ns`.
 * @returns false if the process has exited
 */
export async function awaitEntry(
  identity: ProcessIdentity,
  kinds: readonly ('net' | 'mnt')[],
): Promise<boolean> {
  for (const kind of kinds) {
    const host = await readlink(`/proc/self/ns/${kind}`);
    // Linux has no event for setns(2). The wait is BOUNDED: the launcher enters or exits.
    while ((await readlink(`/proc/${identity.pid}/ns/${kind}`).catch(() => host)) === host) {
      if (!(await isRunning(identity))) return false;
      await delay(START_POLL_INTERVAL_MS);
    }
  }
  return await isRunning(identity);
}

async function readProcessText(directory: string): Promise<string> {
  return await readFile(join(directory, PROCESS_FILE), 'utf8').catch(() => '');
}

/** Waits until a process has exited. Returns false on timeout. */
async function awaitEnd(identity: ProcessIdentity, timeoutMs: number): Promise<boolean> {
  for (let waitedMs = 0; await isRunning(identity); waitedMs += OUTPUT_POLL_INTERVAL_MS) {
    if (waitedMs >= timeoutMs) return false;
    await delay(OUTPUT_POLL_INTERVAL_MS);
  }
  return true;
}
