// Keeps the durations of test files, in seconds by file.
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

/** Committed durations, by which the runner schedules. */
const RECORDED = 'test/durations.json';
/** Duration of each file's last passing run in this checkout. */
const MEASURED = 'node_modules/.cache/weft/durations.json';

export function recordedDurations() {
  return read(RECORDED);
}

export function keepMeasured(durations) {
  mkdirSync(dirname(MEASURED), { recursive: true });
  write(MEASURED, { ...read(MEASURED), ...durations });
}

/** Copies the measured durations to the committed file, and drops the entries of deleted files. */
export function recordMeasured() {
  write(RECORDED, { ...read(RECORDED), ...read(MEASURED) });
}

function read(path) {
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : {};
}

function write(path, durations) {
  const files = Object.keys(durations).filter(existsSync).sort();
  const entries = files.map((file) => [file, Number(durations[file].toFixed(2))]);
  writeFileSync(path, `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`);
}
