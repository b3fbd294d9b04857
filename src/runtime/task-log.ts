import { type FileHandle, open, readdir, readFile, rm, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import type { Clock, Log } from '../core/capabilities.ts';
import { Serial } from '../core/serial.ts';
import { ignoreMissing } from '../io/file-error.ts';
import type { RunCommand } from '../io/process.ts';
import { MISSING_OUTPUT } from '../protocol/messages/missing-output.ts';
import { OutputFile, type OutputLine } from './output-file.ts';
import { DROPPED_LINE } from './supervisor.ts';
import type { LogOptions, LogRecord } from './task-runtime.ts';

/** Default log limits: 20 MB per task. Docker's `local` driver allows five files of 20 MB. */
export const DEFAULT_LOG_LIMITS: LogLimits = { segmentBytesMax: 10_000_000, segmentsMax: 2 };

/** Log limits of a one-off task, whose client may read more slowly than the task writes. */
export const ONE_OFF_LOG_LIMITS: LogLimits = { ...DEFAULT_LOG_LIMITS, segmentsMax: 100 };

/** Delay before new output is read, so that a busy task causes at most 50 reads per second. */
const PUMP_DELAY_MS = 20;

/** Interval between attempts to save a task's output while the disk is full or read-only. */
const RETRY_INTERVAL_MS = 2_000;

/** Maximum size of a stored line: 16 KiB of text, at up to six bytes per character in JSON. */
const LAST_RECORD_BYTES_MAX = 128 * 1024;

const ROTATED_LINE = `${MISSING_OUTPUT} the log was rotated before it was read`;

const STREAMS = ['stdout', 'stderr'] as const;

const READ_CHUNK_BYTES = 256 * 1024;

/** Rotation limits of a task's log: the size of one file, and the number of files. */
export interface LogLimits {
  readonly segmentBytesMax: number;
  readonly segmentsMax: number;
}

/** Line as stored on disk. `read` has the offsets in stdout and stderr where reading resumes. */
interface StoredRecord extends LogRecord {
  readonly read: readonly [stdoutBytes: number, stderrBytes: number];
}

/** Number of a log file and a byte offset. The numbers start at 1 and are never reused. */
interface Position {
  segment: number;
  offset: number;
  /** True if rotation has deleted unread lines before this position. */
  isAfterGap?: boolean;
}

/**
 * Stores and serves the log of a task that runs as a host process.
 *
 * The task's supervising shell writes stdout and stderr to two plain files. A stopped agent
 * therefore neither loses output nor blocks the task. The agent moves the output into numbered log
 * files (segments) of JSON lines, each line with its time and stream. The agent then frees the disk
 * space of the moved output, and deletes the oldest segment when there are too many.
 *
 * Each JSON line stores the read offsets of both output files. After a crash, the agent therefore
 * neither loses nor repeats a line.
 */
export class TaskLog {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #directory: string;
  readonly #limits: LogLimits;
  readonly #outputs: { readonly stdout: OutputFile; readonly stderr: OutputFile };
  #segment = 1;
  #segmentBytes = 0;
  #file: FileHandle | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** Writes, and the close. */
  readonly #serial = new Serial();
  /** True if the task's log gets no more lines, so that `logs --follow` can end. */
  #isOver = false;
  #isClosed = false;
  /** True once the task has exited. A last line without a newline then counts as complete. */
  #isFinal = false;
  /** True while writes to the task's log file fail and are being retried. */
  #isRefused = false;
  /** True while the task's output is being dropped because the disk is full or read-only. */
  #isDropped = false;
  /** Readers that wait for new lines. BOUNDED by the open log requests. Waking empties the list. */
  #followers: (() => void)[] = [];

  constructor(
    deps: { readonly clock: Clock; readonly log: Log; readonly run: RunCommand },
    directory: string,
    limits: LogLimits,
  ) {
    this.#clock = deps.clock;
    this.#log = deps.log;
    this.#directory = directory;
    this.#limits = limits;
    this.#outputs = {
      stdout: new OutputFile(deps, join(directory, 'stdout')),
      stderr: new OutputFile(deps, join(directory, 'stderr')),
    };
  }

  /** Restores the write position and the read offsets after a restart. Must be called first. */
  async recover(): Promise<void> {
    this.#segment = (await this.#segments()).at(-1) ?? 1;
    const path = this.#path(this.#segment);
    const file = await open(path, 'r').catch(ignoreMissing);
    if (file === undefined) return;
    try {
      const { size } = await file.stat();
      const start = Math.max(0, size - LAST_RECORD_BYTES_MAX);
      const bytes = Buffer.alloc(size - start);
      await file.read(bytes, 0, bytes.length, start);
      const end = bytes.lastIndexOf(10) + 1; // Bytes after the last newline are a log line that a crash cut short.
      this.#segmentBytes = start + end;
      const { read } = parseRecords(bytes.subarray(0, end)).at(-1) ?? { read: [0, 0] };
      this.#outputs.stdout.resumeAt(read[0]);
      this.#outputs.stderr.resumeAt(read[1]);
      if (end < bytes.length) await this.#cutSegment();
    } finally {
      await file.close();
    }
  }

  /** Schedules a read of the task's new output. Cheap enough to call on every write. */
  poke(): void {
    if (this.#timer !== undefined || this.#isClosed) return;
    const delayMs = this.#isRefused || this.#isDropped ? RETRY_INTERVAL_MS : PUMP_DELAY_MS;
    this.#timer = setTimeout(() => {
      // At most one such read waits, so that a fast writer cannot build a queue ahead of readers.
      void this.#serial.run(() => {
        this.#timer = undefined;
        return this.#pumpOrRetry();
      });
    }, delayMs);
  }

  /** Logs an error once when output starts being dropped on a full or read-only disk. */
  noteDropped(): void {
    if (this.#isDropped) return;
    this.#isDropped = true;
    const message = 'output of a task is dropped: the disk is full or read-only';
    this.#log.error({ directory: this.#directory }, message);
    this.poke();
  }

  /** Warns that output was lost, maybe while no agent ran, and that saving has resumed. */
  #onOutputResumed(): void {
    this.#isDropped = false;
    this.#log.warn(
      { directory: this.#directory },
      'output of a task was dropped, and is saved again',
    );
  }

  /** Moves the complete lines written so far into the log. Schedules a retry if the write fails. */
  pump(): Promise<void> {
    return this.#serial.run(() => this.#pumpOrRetry());
  }

  /** Saves an exited task's last output, deletes the output files and ends all followers. */
  finish(): Promise<void> {
    return this.#serial.run(async () => {
      this.#isFinal = true;
      await this.#pumpOrRetry();
      this.#isOver = true;
      this.#wakeFollowers();
    });
  }

  /** Stops collecting and ends all followers. Unread output stays on disk for the next agent. */
  close(): Promise<void> {
    clearTimeout(this.#timer);
    return this.#serial.run(async () => {
      this.#isClosed = true;
      this.#isOver = true;
      this.#wakeFollowers();
      for (const stream of STREAMS) await this.#outputs[stream].close();
      await this.#file?.close();
      this.#file = undefined;
    });
  }

  /** Yields the task's log lines, oldest first, according to the `follow` and `tail` options. */
  async *read(options: LogOptions): AsyncGenerator<LogRecord, void, undefined> {
    await this.pump();
    const at =
      options.tail === undefined
        ? { segment: (await this.#segments())[0] ?? 1, offset: 0 }
        : await this.#startOfTail(options.tail);
    // The task may write more lines while its last ones are read.
    let left = (options.follow ? undefined : options.tail) ?? Number.POSITIVE_INFINITY;
    const wake = () => this.#wakeFollowers();
    options.signal?.addEventListener('abort', wake);
    try {
      while (options.signal?.aborted !== true) {
        // Subscribe and check for the end before reading, so that no line in between is missed.
        const change = new Promise<void>((resolve) => this.#followers.push(resolve));
        const wasOver = this.#isOver;
        for await (const record of this.#readFrom(at, options.signal)) {
          if (left === 0) return;
          left -= 1;
          yield record;
        }
        if (!options.follow || wasOver) return;
        await change;
      }
    } finally {
      options.signal?.removeEventListener('abort', wake);
    }
  }

  async #pumpOrRetry(): Promise<void> {
    if (this.#isClosed) return;
    const { log, directory } = { log: this.#log, directory: this.#directory };
    try {
      for (const stream of STREAMS) await this.#pumpStream(stream);
      if (this.#isRefused) log.info({ directory }, 'output of a task is saved again');
      this.#isRefused = false;
      if (this.#isDropped) await this.#freeDiskSpace();
    } catch (error) {
      if (!this.#isRefused) log.error({ error, directory }, 'cannot save the output of a task');
      this.#isRefused = true;
      this.poke();
    }
  }

  /** Frees the space of all output that was read, which may make room on a full disk. */
  async #freeDiskSpace(): Promise<void> {
    for (const stream of STREAMS) await this.#outputs[stream].discardRead(1);
    this.poke();
  }

  async #pumpStream(stream: 'stdout' | 'stderr'): Promise<void> {
    const output = this.#outputs[stream];
    // A fast writer keeps the end out of reach, while readers and the other stream wait.
    const endBytes = this.#isFinal ? Number.POSITIVE_INFINITY : await output.size();
    do {
      const { recordedBytes } = output;
      const lines = await output.read(this.#isFinal);
      if (lines === undefined) break;
      try {
        await this.#append(stream, lines);
      } catch (error) {
        output.rewind(recordedBytes);
        if ((error as NodeJS.ErrnoException).code === 'ENOSPC') await output.discardRead(1);
        throw error;
      }
      await output.discardRead();
    } while (output.recordedBytes < endBytes);
    if (this.#isFinal) await output.remove();
  }

  async #append(stream: 'stdout' | 'stderr', lines: readonly OutputLine[]): Promise<void> {
    if (lines.length === 0) return;
    const timestampMs = this.#clock.epochMs();
    const { stdout, stderr } = this.#outputs;
    const read: [number, number] = [stdout.recordedBytes, stderr.recordedBytes];
    let text = '';
    for (const { line, partial, endBytes } of lines) {
      read[stream === 'stdout' ? 0 : 1] = endBytes;
      const record: StoredRecord = { timestampMs, stream, line, partial, read };
      text += `${JSON.stringify(record)}\n`;
      if (line === DROPPED_LINE) this.#onOutputResumed();
    }
    if (this.#segmentBytes >= this.#limits.segmentBytesMax) await this.#startSegment();
    this.#file ??= await open(this.#path(this.#segment), 'a');
    const bytes = Buffer.from(text);
    try {
      await this.#file.appendFile(bytes);
    } catch (error) {
      await this.#cutSegment();
      throw error;
    }
    this.#segmentBytes += bytes.length;
    this.#wakeFollowers();
  }

  /** Truncates the current log file after its last complete line. */
  async #cutSegment(): Promise<void> {
    // On a read-only disk the partial line remains. Readers then skip both it and the next.
    await truncate(this.#path(this.#segment), this.#segmentBytes).catch(() => {});
  }

  async #startSegment(): Promise<void> {
    await this.#file?.close();
    this.#file = undefined;
    this.#segment += 1;
    this.#segmentBytes = 0;
    for (const segment of await this.#segments()) {
      if (segment > this.#segment - this.#limits.segmentsMax) continue;
      await rm(this.#path(segment), { force: true });
    }
  }

  async #segments(): Promise<readonly number[]> {
    const names = await readdir(this.#directory).catch(() => []); // The log directory may have been removed with its task.
    return names
      .flatMap((name) => /^log\.(\d+)\.jsonl$/.exec(name)?.[1] ?? [])
      .map(Number)
      .sort((a, b) => a - b);
  }

  #path(segment: number): string {
    return join(this.#directory, `log.${segment}.jsonl`);
  }

  async #startOfTail(records: number): Promise<Position> {
    let remaining = records;
    const segments = await this.#segments();
    for (const segment of segments.toReversed()) {
      const bytes = await readFile(this.#path(segment)).catch(() => Buffer.alloc(0));
      let offset = bytes.lastIndexOf(10) + 1;
      for (; offset > 0 && remaining > 0; remaining -= 1) {
        offset = offset < 2 ? 0 : bytes.lastIndexOf(10, offset - 2) + 1;
      }
      if (remaining === 0) return { segment, offset };
    }
    return { segment: segments[0] ?? 1, offset: 0 };
  }

  /** Yields the lines from a position to the end of the log, and advances that position. */
  async *#readFrom(at: Position, signal: AbortSignal | undefined): AsyncGenerator<LogRecord> {
    for (;;) {
      const isLast = at.segment >= this.#segment;
      const file = await open(this.#path(at.segment), 'r').catch(() => undefined);
      const hadMore = !isLast && at.offset < this.#limits.segmentBytesMax;
      if (file === undefined && hadMore) at.isAfterGap = true;
      try {
        let records = await readRecords(file, at);
        for (; records.length > 0; records = await readRecords(file, at)) {
          for (const record of records) {
            if (signal?.aborted === true) return;
            if (at.isAfterGap === true) yield { ...record, line: ROTATED_LINE, partial: false };
            at.isAfterGap = false;
            yield record;
          }
        }
      } finally {
        await file?.close();
      }
      if (isLast) return;
      at.segment += 1;
      at.offset = 0;
    }
  }

  #wakeFollowers(): void {
    const followers = this.#followers;
    this.#followers = [];
    for (const wake of followers) wake();
  }
}

/** Reads the complete lines in the next chunk of a file, and advances the position past them. */
async function readRecords(
  file: FileHandle | undefined,
  at: Position,
): Promise<readonly LogRecord[]> {
  if (file === undefined) return [];
  const buffer = Buffer.alloc(READ_CHUNK_BYTES);
  const { bytesRead } = await file.read(buffer, 0, buffer.length, at.offset);
  const end = buffer.subarray(0, bytesRead).lastIndexOf(10) + 1;
  at.offset += end;
  return parseRecords(buffer.subarray(0, end)).map(({ timestampMs, stream, line, partial }) => ({
    timestampMs,
    stream,
    line,
    partial,
  }));
}

/** Parses JSON lines. Skips malformed ones, such as a line that a full disk cut short. */
function parseRecords(bytes: Buffer): readonly StoredRecord[] {
  const lines = bytes.toString().split('\n').slice(0, -1);
  return lines.flatMap((text) => {
    try {
      return [JSON.parse(text) as StoredRecord];
    } catch {
      return [];
    }
  });
}
