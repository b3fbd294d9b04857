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

/** How often a process is looked at whose supervisor may have died without a word. */
const LIVENESS_INTERVAL_MS = 1_000;

/** Timeout of the exit file after the end of a task whose supervisor has ended, too. The second look decides. */
const EXIT_FILE_GRACE_MS = 900;
/** Timeout of the exit file while the supervisor runs: it needs milliseconds, or seconds on an overloaded machine. */
const SUPERVISOR_GRACE_MS = 10_000;

/** Reads who a task's process is. @returns undefined if it was never started */
export async function readProcessFile(directory: string): Promise<ProcessIdentity | undefined> {
  return parseProcessFile(await readProcessText(directory));
}

async function readProcessText(directory: string): Promise<string> {
  return await readFile(join(directory, PROCESS_FILE), 'utf8').catch(() => '');
}

/** Reads how a task ended from its state directory. @returns undefined if it has not */
export async function readExit(directory: string): Promise<TaskExit | undefined> {
  const file = join(directory, EXIT_FILE);
  const exitCode = parseExitFile(await readFile(file, 'utf8').catch(() => ''));
  const stats = await stat(file).catch(() => undefined);
  if (exitCode === undefined || stats === undefined) return undefined;
  return { exitCode, endedAtMs: Math.round(stats.mtimeMs) };
}

/**
 * Notices the end of a task's process, the agent's own child or an earlier agent's: at once through
 * {@link ExitWatch.check}, and within seconds should its supervisor have been killed.
 */
export class ExitWatch {
  /** Resolves when the process has ended; never rejects, and never after {@link ExitWatch.close}. */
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

  /** Looks now. Call it whenever the state directory changed. */
  async check(): Promise<void> {
    // The exit file comes after the end of the process, so it is worth a look only then.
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

  /** Stops looking. */
  close(): void {
    this.#isClosed = true;
    clearInterval(this.#timer);
  }
}

/** Maximum time that children of an ended task may go on writing before they are killed. */
const OUTPUT_GRACE_MS = 200;
/** Timeout for the last output of a task to reach its files. A disk may hang. */
const OUTPUT_TIMEOUT_MS = 10_000;

/** Interval at which a supervisor is checked that is about to end. */
const OUTPUT_POLL_INTERVAL_MS = 5;

/**
 * Waits until all that an ended task wrote is in its output files: its supervisor ends then.
 *
 * @param directory - The state directory of the task.
 * @param killAll - Kills what is left of the task: a child may have its output open.
 * @returns false if that takes too long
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

/** Waits until a process has ended. @returns false if it takes longer */
async function awaitEnd(identity: ProcessIdentity, timeoutMs: number): Promise<boolean> {
  for (let waitedMs = 0; await isRunning(identity); waitedMs += OUTPUT_POLL_INTERVAL_MS) {
    if (waitedMs >= timeoutMs) return false;
    await delay(OUTPUT_POLL_INTERVAL_MS);
  }
  return true;
}

/** How soon to look for what a directory watch ought to have told. */
const LOOK_AGAIN_MS = 1_000;

/** Interval at which a process is checked that needs milliseconds for what is expected of it. */
const START_POLL_INTERVAL_MS = 5;

/**
 * Waits for a supervisor to name the process that it started.
 *
 * @param directory - The task's state directory, which `watcher` watches.
 * @param ended - Resolves when the supervisor has ended.
 * @throws {RuntimeError} if it ends without a word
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
    // The promise first: the file may appear between a look and the wait.
    const change = new Promise<void>((resolve) => watcher.once('change', () => resolve()));
    const wasEnded = hasEnded;
    const identity = await readProcessFile(directory);
    if (identity !== undefined) return identity;
    if (wasEnded) {
      throw new RuntimeError({ code: 'START_FAILED', reason: 'its supervisor ended at once' });
    }
    // Should the watch miss it.
    const lookAgain = delay(LOOK_AGAIN_MS);
    await Promise.race([change, ended, lookAgain]);
  }
}

/**
 * Waits until the first process of a task has entered its namespaces. Until then `/proc/PID/net` shows
 * the connections of the host.
 *
 * @param kinds - Names below `/proc/PID/ns`.
 * @returns false if the process has ended
 */
export async function awaitEntry(
  identity: ProcessIdentity,
  kinds: readonly ('net' | 'mnt')[],
): Promise<boolean> {
  for (const kind of kinds) {
    const host = await readlink(`/proc/self/ns/${kind}`);
    // BOUNDED by the programs that lead there (confinedLaunch): the process enters, or it ends. No event tells.
    while ((await readlink(`/proc/${identity.pid}/ns/${kind}`).catch(() => host)) === host) {
      if (!(await isRunning(identity))) return false;
      await delay(START_POLL_INTERVAL_MS);
    }
  }
  return await isRunning(identity);
}
