import { createHash, createHmac, type Hash, hkdfSync } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { z } from 'zod';
import { invariant } from '../../core/invariant.ts';
import { BackupError } from './backup-error.ts';
import { type WrappedKey, wrappedKeySchema } from './wrapped-key.ts';

// A backup has lines of JSON, each with an end:
//
//   {"format":"weft backup","version":1,"time":"2026-01-02T03:04:05.678Z","clusterId":"...","revision":7,
//    "stateKey":{"lock":"none","key":"..."}}
//   ["KEY","VALUE"]           for each entry, in the order of keys; VALUE as the SealedStore has it
//   {"entries":1,"sha256":"...","mac":"..."}
//
// The last line tells of all bytes before it: how many entries, their hash, and that whoever wrote them had
// the state key.

const FORMAT = 'weft backup';
/** Counted up with every change that an earlier weft would not understand. */
const BACKUP_VERSION = 1;

const NEWLINE = 0x0a;
/** More than a value may have: a file without lines is refused before it fills the memory. */
const LINE_BYTES_MAX = 16 * 1024 * 1024;
const READ_BYTES = 256 * 1024;
const MAC_KEY_BYTES = 32;

/** The first line of a backup, as it is written. */
interface HeaderLine extends BackupHeader {
  readonly format: typeof FORMAT;
  readonly version: typeof BACKUP_VERSION;
}

const headerSchema: z.ZodType<HeaderLine> = z.object({
  format: z.literal(FORMAT),
  version: z.literal(BACKUP_VERSION),
  time: z.iso.datetime(),
  clusterId: z.string(),
  revision: z.int().nonnegative(),
  stateKey: wrappedKeySchema,
});
const anyHeaderSchema = z.object({ format: z.literal(FORMAT), version: z.int() });
const entrySchema = z.tuple([z.string(), z.string()]);
const trailerSchema = z.object({ entries: z.int(), sha256: z.string(), mac: z.string() });

/** What a backup begins with. */
export interface BackupHeader {
  /** ISO 8601. */
  readonly time: string;
  readonly clusterId: string;
  /** Of the store. */
  readonly revision: number;
  readonly stateKey: WrappedKey;
}

/** The first line of a backup. */
export function formatHeader(header: BackupHeader): string {
  return toLine({ format: FORMAT, version: BACKUP_VERSION, ...header });
}

function parseHeader(path: string, line: Buffer): BackupHeader {
  const value = parseJson(line);
  const header = headerSchema.safeParse(value);
  if (header.success) return header.data;
  const found = anyHeaderSchema.safeParse(value).data?.version ?? 0;
  if (found <= BACKUP_VERSION) throw new BackupError({ code: 'BACKUP_FOREIGN', path });
  throw new BackupError({ code: 'BACKUP_VERSION', path, found, expected: BACKUP_VERSION });
}

/** What the last line tells of those before it. */
export interface BackupSum {
  readonly entries: number;
  readonly sha256: string;
}

/** Makes a {@link BackupSum}. */
export class BackupDigest {
  readonly #hash: Hash = createHash('sha256');
  #entries = -1; // The header is no entry.

  add(line: string | Uint8Array): void {
    this.#hash.update(line);
    this.#entries += 1;
  }

  /** Call once, at the end. */
  finish(): BackupSum {
    return { entries: this.#entries, sha256: this.#hash.digest('hex') };
  }
}

/** The line of an entry. */
export function formatEntry(key: string, value: string): string {
  const line = toLine([key, value]);
  invariant(line.length <= LINE_BYTES_MAX, 'values are shorter than a line of a backup may be');
  return line;
}

/** Reads the line of an entry. @throws {BackupError} BACKUP_DAMAGED if it is none */
export function parseEntry(path: string, json: Buffer): { key: string; value: string } {
  const entry = entrySchema.safeParse(parseJson(json)).data;
  if (entry !== undefined) return { key: entry[0], value: entry[1] };
  throw new BackupError({ code: 'BACKUP_DAMAGED', path, reason: 'a line is no entry' });
}

/** The last line of a backup. */
export function formatTrailer(sum: BackupSum, stateKey: Uint8Array): string {
  // A key for this purpose alone (RFC 5869).
  const macKey = hkdfSync('sha256', stateKey, '', FORMAT, MAC_KEY_BYTES);
  const mac = createHmac('sha256', new Uint8Array(macKey)).update(sum.sha256).digest('hex');
  return toLine({ ...sum, mac });
}

/** A line of a backup. When `end` comes, all before it is as it was written. */
export type BackupLine =
  | { readonly kind: 'header'; readonly header: BackupHeader }
  | { readonly kind: 'entry'; readonly json: Buffer }
  | { readonly kind: 'end'; readonly sum: BackupSum; readonly line: string };

/**
 * Reads a backup line by line.
 *
 * @throws {BackupError} BACKUP_FOREIGN or BACKUP_VERSION at the first line; BACKUP_DAMAGED in place of the end
 */
export async function* readBackupLines(path: string): AsyncGenerator<BackupLine> {
  const digest = new BackupDigest();
  let last: Buffer | undefined;
  let isFirst = true;
  for await (const line of readLines(path)) {
    if (last === undefined) {
      yield { kind: 'header', header: parseHeader(path, line) };
    } else {
      if (!isFirst) yield { kind: 'entry', json: last };
      isFirst = false;
      digest.add(last);
    }
    last = line;
  }
  if (last === undefined) throw new BackupError({ code: 'BACKUP_FOREIGN', path });
  const sum = digest.finish();
  const trailer = trailerSchema.safeParse(parseJson(last)).data;
  if (isFirst || trailer === undefined) {
    throw new BackupError({ code: 'BACKUP_DAMAGED', path, reason: 'its end is missing' });
  }
  const line = last.toString();
  if (line !== toLine({ ...sum, mac: trailer.mac })) {
    throw new BackupError({ code: 'BACKUP_DAMAGED', path, reason: 'it is not as it was written' });
  }
  yield { kind: 'end', sum, line };
}

/** The lines of a file, each with its end. One that is too long is the last, and cut. */
async function* readLines(path: string): AsyncGenerator<Buffer> {
  let begun: Buffer[] = [];
  let begunBytes = 0;
  for await (const chunk of readChunks(path)) {
    let start = 0;
    for (let at = chunk.indexOf(NEWLINE); at !== -1; at = chunk.indexOf(NEWLINE, start)) {
      const end = chunk.subarray(start, at + 1);
      yield begun.length === 0 ? end : Buffer.concat([...begun, end]);
      begun = [];
      begunBytes = 0;
      start = at + 1;
    }
    if (start === chunk.length) continue;
    begun.push(chunk.subarray(start));
    begunBytes += chunk.length - start;
    if (begunBytes > LINE_BYTES_MAX) break;
  }
  if (begun.length > 0) yield Buffer.concat(begun);
}

/** Reasons for the usual errors of the system. */
const READ_FAULTS: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such file',
  EISDIR: 'it is a directory',
  EACCES: 'the agent may not read it',
};

/** Reads a file in chunks. @throws {BackupError} BACKUP_UNREADABLE */
async function* readChunks(path: string): AsyncGenerator<Buffer> {
  try {
    yield* createReadStream(path, { highWaterMark: READ_BYTES });
  } catch (cause) {
    const { code = '' } = cause as NodeJS.ErrnoException;
    const reason = READ_FAULTS[code] ?? `it cannot be read (${code})`;
    throw new BackupError({ code: 'BACKUP_UNREADABLE', path, reason }, { cause });
  }
}

function toLine(value: unknown): string {
  return `${JSON.stringify(value)}\n`;
}

/** @returns undefined if it is no JSON */
function parseJson(line: Buffer): unknown {
  try {
    return JSON.parse(line.toString());
  } catch {
    return undefined;
  }
}
