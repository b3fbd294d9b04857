import { type FileHandle, open, rm, truncate } from 'node:fs/promises';
import type { Log } from '../core/capabilities.ts';
import type { RunCommand } from '../io/process.ts';
import { MISSING_OUTPUT } from '../protocol/messages/missing-output.ts';

/** Maximum length of a log line, as in Docker. Longer lines are split into pieces of this size. */
const LINE_BYTES_MAX = 16 * 1024;

const READ_CHUNK_BYTES = 64 * 1024;

/** Minimum amount of read output to free at once, because each hole spawns fallocate(1). */
const DISCARD_STEP_BYTES = 4 * 1024 * 1024;

/** Maximum unread output. More is dropped, so that a fast writer cannot fill the disk. */
const BACKLOG_BYTES_MAX = 64 * 1024 * 1024;

/** Apparent size at which a sparse file is truncated. ext4 allows 16 TiB, holes included. */
const FILE_BYTES_MAX = 1024 ** 4;

/** A line of task output, or one piece of an overlong line. */
export interface OutputLine {
  readonly line: string;
  readonly partial: boolean;
  /** Offset in the task's stdout or stderr file just after this line and its newline. */
  readonly endBytes: number;
}

/**
 * Reads lines from the file that collects a task's stdout or stderr.
 *
 * The reader punches a hole over consumed output (fallocate(2)), so the growing file uses little
 * disk space. Unlike truncation, hole punching loses no concurrent writes. The reader falls back to
 * truncation on file systems without hole punching.
 */
export class OutputFile {
  readonly #log: Log;
  readonly #run: RunCommand;
  readonly #path: string;
  #file: FileHandle | undefined;
  /** Offset of the next read in the task's stdout or stderr file. */
  #readBytes = 0;
  /** Start of a line whose newline has not been read yet. Shorter than LINE_BYTES_MAX. */
  #rest: Buffer = Buffer.alloc(0);
  #discardedBytes = 0;
  #canPunch = true;

  constructor(deps: { readonly log: Log; readonly run: RunCommand }, path: string) {
    this.#log = deps.log;
    this.#run = deps.run;
    this.#path = path;
  }

  /** Offset up to which {@link OutputFile.read} has returned lines. */
  get recordedBytes(): number {
    return this.#readBytes - this.#rest.length;
  }

  /** Returns the offset up to which the task has written. */
  async size(): Promise<number> {
    const file = await this.#open();
    return file === undefined ? 0 : (await file.stat()).size;
  }

  /** Resumes reading a task's output file at the offset reached before the agent restarted. */
  resumeAt(recordedBytes: number): void {
    this.#readBytes = recordedBytes;
    this.#discardedBytes = 0; // Output that was read before the agent restarted may still occupy disk space.
  }

  /** Moves the read offset back, so that lines that could not be saved are read again. */
  rewind(recordedBytes: number): void {
    this.#readBytes = recordedBytes;
    this.#rest = Buffer.alloc(0);
  }

  /**
   * Reads the next lines of a task's stdout or stderr file.
   *
   * @param isFinal - True if all writers have exited. An unfinished last line then counts as
   *   complete.
   * @returns undefined at the end of the file; an empty list if no line is complete yet
   */
  async read(isFinal: boolean): Promise<readonly OutputLine[] | undefined> {
    const file = await this.#open();
    if (file === undefined) return undefined;
    if ((await this.#fitToSize(file)) === 'skipped') {
      const line = `${MISSING_OUTPUT} the task wrote too fast`;
      return [{ line, partial: false, endBytes: this.#readBytes }];
    }
    const chunk = Buffer.alloc(READ_CHUNK_BYTES);
    const { bytesRead } = await file.read(chunk, 0, chunk.length, this.#readBytes);
    if (bytesRead === 0) return isFinal ? this.#takeRest() : undefined;
    const start = this.recordedBytes;
    const bytes = Buffer.concat([this.#rest, chunk.subarray(0, bytesRead)]);
    const { lines, usedBytes } = splitLines(bytes, start);
    this.#readBytes += bytesRead;
    this.#rest = bytes.subarray(usedBytes);
    return lines;
  }

  /** Frees the disk space of the output that was read, if that is at least `stepBytes`. */
  async discardRead(stepBytes: number = DISCARD_STEP_BYTES): Promise<void> {
    const file = this.#file;
    if (file === undefined || this.recordedBytes - this.#discardedBytes < stepBytes) return;
    if (this.#canPunch && this.recordedBytes < FILE_BYTES_MAX) {
      const range = ['--offset', '0', '--length', String(this.recordedBytes)];
      try {
        await this.#run(['fallocate', '--punch-hole', ...range, this.#path]);
        this.#discardedBytes = this.recordedBytes;
        return;
      } catch (error) {
        this.#canPunch = false;
        const message = 'cannot punch holes: output written during a truncation may be lost';
        this.#log.warn({ error, path: this.#path }, message);
      }
    }
    if ((await file.stat()).size === this.#readBytes) await this.#truncate();
  }

  async #truncate(): Promise<void> {
    await truncate(this.#path, 0);
    this.#readBytes = 0;
    this.#discardedBytes = 0;
  }

  async remove(): Promise<void> {
    await this.close();
    await rm(this.#path, { force: true });
  }

  async close(): Promise<void> {
    await this.#file?.close();
    this.#file = undefined;
  }

  async #open(): Promise<FileHandle | undefined> {
    this.#file ??= await open(this.#path, 'r').catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return undefined; // The output file does not exist before the task starts, or after all its output is in the task's log.
      throw error;
    });
    return this.#file;
  }

  async #fitToSize(file: FileHandle): Promise<'skipped' | undefined> {
    const { size } = await file.stat();
    if (size < this.#readBytes) {
      // A task that writes to the file directly can truncate it, as with `> /dev/stdout`.
      this.#readBytes = 0;
      this.#discardedBytes = 0;
      this.#rest = Buffer.alloc(0);
    } else if (size - this.#readBytes > BACKLOG_BYTES_MAX) {
      const skippedBytes = size - READ_CHUNK_BYTES - this.#readBytes;
      this.#readBytes += skippedBytes;
      this.#rest = Buffer.alloc(0);
      this.#log.warn(
        { path: this.#path, skippedBytes },
        'dropping output: the task writes too fast',
      );
      return 'skipped';
    }
    return undefined;
  }

  #takeRest(): readonly OutputLine[] | undefined {
    if (this.#rest.length === 0) return undefined;
    const line = this.#rest.toString();
    this.#rest = Buffer.alloc(0);
    return [{ line, partial: true, endBytes: this.#readBytes }];
  }
}

/**
 * Splits `bytes` at newlines, and splits overlong lines at {@link LINE_BYTES_MAX}.
 *
 * @param start - File offset of `bytes`.
 * @returns the lines and the number of bytes they cover; the remaining bytes are an unfinished line
 */
export function splitLines(
  bytes: Buffer,
  start: number,
): { readonly lines: readonly OutputLine[]; readonly usedBytes: number } {
  const lines: OutputLine[] = [];
  let at = 0;
  for (;;) {
    const newline = bytes.indexOf(10, at);
    const length = (newline < 0 ? bytes.length : newline) - at;
    const partial = length > LINE_BYTES_MAX || (newline < 0 && length === LINE_BYTES_MAX);
    if (newline < 0 && !partial) return { lines, usedBytes: at };
    const end = partial ? at + LINE_BYTES_MAX : newline;
    const next = partial ? end : newline + 1;
    lines.push({ line: bytes.toString('utf8', at, end), partial, endBytes: start + next });
    at = next;
  }
}
