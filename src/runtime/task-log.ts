import { type FileHandle, open, readdir, readFile, rm, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import type { Clock, Log } from '../core/capabilities.ts';
import type { RunCommand } from '../io/process.ts';
import { OutputFile, type OutputLine } from './output-file.ts';
import { DROPPED_LINE } from './supervisor.ts';
import type { LogOptions, LogRecord } from './task-runtime.ts';

/** What a task's log may take on disk: this many segments of this size. */
export interface LogLimits {
  readonly segmentBytesMax: number;
  readonly segmentsMax: number;
}

/** 20 MB per task, as Docker's `local` driver bounds its own (20 MB x 5). */
export const DEFAULT_LOG_LIMITS: LogLimits = { segmentBytesMax: 10_000_000, segmentsMax: 2 };

/** Output is collected this long before it is read: a chatty task costs 50 reads a second. */
const PUMP_DELAY_MS = 20;

/** Interval at which output is tried again that a full or read-only disk refused. */
const RETRY_INTERVAL_MS = 2_000;

/** Enough for the longest record: 16 KiB of text, six characters each when escaped. */
const LAST_RECORD_BYTES_MAX = 128 * 1024;

const STREAMS = ['stdout', 'stderr'] as const;

/**
 * A task's log. The task's output goes to two plain files without the agent's help: an agent that is away
 * loses nothing and blocks nothing. The agent moves what was written into numbered segments of
 * JSON lines, each record with its time and stream, and deletes the oldest segment when there are too
 * many. What has been moved is punched out of the output files. A record names how far its files had
 * been read, so a killed agent's successor neither loses nor repeats a line.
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
  /** The pump under way, and everything that waits for it. */
  #tail: Promise<void> = Promise.resolve();
  /** Nothing will come any more: closed, or the task has ended. */
  #isOver = false;
  #isClosed = false;
  /** The task has ended: an unfinished line is a line. */
  #isFinal = false;
  /** The disk refused a record, which is tried again. */
  #isRefused = false;
  /** The disk refuses the output itself, which the supervisor drops. */
  #isDropped = false;
  /** Wakes the followers. BOUNDED by the open log requests; emptied at every wake. */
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

  /** Finds out how far an earlier agent came. Call it first. */
  async recover(): Promise<void> {
    this.#segment = (await this.#segments()).at(-1) ?? 1;
    const path = this.#path(this.#segment);
    const file = await open(path, 'r').catch(ifMissing);
    if (file === undefined) return;
    try {
      const { size } = await file.stat();
      const start = Math.max(0, size - LAST_RECORD_BYTES_MAX);
      const bytes = Buffer.alloc(size - start);
      await file.read(bytes, 0, bytes.length, start);
      const end = bytes.lastIndexOf(10) + 1; // what follows was cut off by a crash
      this.#segmentBytes = start + end;
      const { read } = parseRecords(bytes.subarray(0, end)).at(-1) ?? { read: [0, 0] };
      this.#outputs.stdout.resumeAt(read[0]);
      this.#outputs.stderr.resumeAt(read[1]);
      if (end < bytes.length) await this.#cutSegment();
    } finally {
      await file.close();
    }
  }

  /** Reads soon what the task wrote. Cheap; call it as often as the task writes. */
  poke(): void {
    if (this.#timer !== undefined || this.#isClosed) return;
    const delayMs = this.#isRefused || this.#isDropped ? RETRY_INTERVAL_MS : PUMP_DELAY_MS;
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      void this.pump();
    }, delayMs);
  }

  /** Notes that the supervisor drops output, because the disk refuses it. */
  noteDropped(): void {
    if (this.#isDropped) return;
    this.#isDropped = true;
    const message = 'output of a task is dropped: the disk is full or read-only';
    this.#log.error({ directory: this.#directory }, message);
    this.poke();
  }

  /** Notes that the supervisor keeps output again. It may have dropped some while no agent ran. */
  #noteKept(): void {
    this.#isDropped = false;
    this.#log.warn(
      { directory: this.#directory },
      'output of a task was dropped, and is kept again',
    );
  }

  /**
   * Moves all that the task has written so far; an unfinished line stays. What the disk refuses is tried
   * again later.
   */
  pump(): Promise<void> {
    return this.#serially(() => this.#pumpOrRetry());
  }

  /** Moves the rest of an ended task's output, deletes the output files and ends the followers. */
  finish(): Promise<void> {
    return this.#serially(async () => {
      this.#isFinal = true;
      await this.#pumpOrRetry();
      this.#isOver = true;
      this.#wakeFollowers();
    });
  }

  /** Stops moving and ends all followers. What is not moved yet waits for the next agent. */
  close(): Promise<void> {
    clearTimeout(this.#timer);
    return this.#serially(async () => {
      this.#isClosed = true;
      this.#isOver = true;
      this.#wakeFollowers();
      for (const stream of STREAMS) await this.#outputs[stream].close();
      await this.#file?.close();
      this.#file = undefined;
    });
  }

  /** The records, oldest first, as {@link LogOptions} asks. */
  async *read(options: LogOptions): AsyncGenerator<LogRecord, void, undefined> {
    await this.pump();
    const at =
      options.tail === undefined
        ? { segment: (await this.#segments())[0] ?? 1, offset: 0 }
        : await this.#startOfTail(options.tail);
    const wake = () => this.#wakeFollowers();
    options.signal?.addEventListener('abort', wake);
    try {
      while (options.signal?.aborted !== true) {
        // Both before reading: a record that comes meanwhile must not be slept through.
        const change = new Promise<void>((resolve) => this.#followers.push(resolve));
        const wasOver = this.#isOver;
        yield* this.#readFrom(at, options.signal);
        if (!options.follow || wasOver) return;
        await change;
      }
    } finally {
      options.signal?.removeEventListener('abort', wake);
    }
  }

  #serially(step: () => Promise<void>): Promise<void> {
    const done = this.#tail.then(step);
    this.#tail = done.catch(() => {}); // its caller is told, the next step is not held up
    return done;
  }

  async #pumpOrRetry(): Promise<void> {
    if (this.#isClosed) return;
    const { log, directory } = { log: this.#log, directory: this.#directory };
    try {
      for (const stream of STREAMS) await this.#pumpStream(stream);
      if (this.#isRefused) log.info({ directory }, 'output of a task is kept again');
      this.#isRefused = false;
      if (this.#isDropped) await this.#makeRoom();
    } catch (error) {
      if (!this.#isRefused) log.error({ error, directory }, 'output of a task cannot be kept');
      this.#isRefused = true;
      this.poke();
    }
  }

  /** Gives back what the output files take: it may be all that the disk lacks. */
  async #makeRoom(): Promise<void> {
    for (const stream of STREAMS) await this.#outputs[stream].discardRead(1);
    this.poke();
  }

  async #pumpStream(stream: 'stdout' | 'stderr'): Promise<void> {
    const output = this.#outputs[stream];
    for (;;) {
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
    }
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
      if (line === DROPPED_LINE) this.#noteKept();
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

  /** Removes what was written of a record that is not whole. */
  async #cutSegment(): Promise<void> {
    // On a read-only disk the piece stays, and the next record is skipped with it.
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
    const names = await readdir(this.#directory).catch(() => []); // gone with its task
    return names
      .flatMap((name) => /^log\.(\d+)\.jsonl$/.exec(name)?.[1] ?? [])
      .map(Number)
      .sort((a, b) => a - b);
  }

  #path(segment: number): string {
    return join(this.#directory, `log.${segment}.jsonl`);
  }

  async #startOfTail(records: number): Promise<Position> {
    let wanted = records;
    const segments = await this.#segments();
    for (const segment of segments.toReversed()) {
      const bytes = await readFile(this.#path(segment)).catch(() => Buffer.alloc(0));
      let offset = bytes.lastIndexOf(10) + 1;
      for (; offset > 0 && wanted > 0; wanted -= 1) {
        offset = offset < 2 ? 0 : bytes.lastIndexOf(10, offset - 2) + 1;
      }
      if (wanted === 0) return { segment, offset };
    }
    return { segment: segments[0] ?? 1, offset: 0 };
  }

  /** Yields the records from `at` to the end, and moves `at` there. */
  async *#readFrom(at: Position, signal: AbortSignal | undefined): AsyncGenerator<LogRecord> {
    for (;;) {
      const isLast = at.segment >= this.#segment;
      // A segment that was deleted meanwhile is skipped: its records are past keeping.
      const file = await open(this.#path(at.segment), 'r').catch(() => undefined);
      try {
        let records = await readRecords(file, at);
        for (; records.length > 0; records = await readRecords(file, at)) {
          for (const record of records) {
            if (signal?.aborted === true) return;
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

function ifMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
}

const READ_CHUNK_BYTES = 256 * 1024;

/** A record on disk. `read` says how far both output files had been read, to go on from there. */
export interface StoredRecord extends LogRecord {
  readonly read: readonly [stdoutBytes: number, stderrBytes: number];
}

/** A place between two records. Segments are numbered from 1 and never reused. */
export interface Position {
  segment: number;
  offset: number;
}

/** Reads the whole records in the next chunk, and moves `at` behind them. */
export async function readRecords(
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

/** Parses whole lines. One that a full disk cut short is skipped. */
export function parseRecords(bytes: Buffer): readonly StoredRecord[] {
  const lines = bytes.toString().split('\n').slice(0, -1);
  return lines.flatMap((text) => {
    try {
      return [JSON.parse(text) as StoredRecord];
    } catch {
      return [];
    }
  });
}
