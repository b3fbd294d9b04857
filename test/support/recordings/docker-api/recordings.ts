import { readFileSync, writeFileSync } from 'node:fs';
import type { Answer } from './session.ts';

/** Responses of one engine to the script, at the engine's own API version. */
export interface Recording {
  readonly engineVersion: string;
  readonly apiVersion: string;
  readonly answers: readonly Answer[];
}

/** Reads the recording of an engine's major version. */
export function readRecording(major: number, folder?: URL): Recording {
  const lines = readFileSync(fileOf(major, folder), 'utf8').trimEnd().split('\n');
  const [versions, ...answers] = lines.map((line) => JSON.parse(line));
  return { ...versions, answers };
}

/** Overwrites a recording with one line for the versions and one line for each response. */
export function writeRecording({ answers, ...versions }: Recording, folder?: URL): void {
  const lines = [versions, ...answers].map((value) => `${JSON.stringify(value)}\n`);
  writeFileSync(fileOf(Number.parseInt(versions.engineVersion, 10), folder), lines.join(''));
}

/** Field whose value differs between two responses. An absent field has the value undefined. */
export interface Mismatch {
  readonly step: string;
  /** Path of the field, such as `status` or `body.0.Spec.Name`. */
  readonly field: string;
  readonly recorded: unknown;
  readonly actual: unknown;
}

/** Compares two runs of the script field by field. */
export function mismatchesOf(recorded: readonly Answer[], actual: readonly Answer[]): Mismatch[] {
  const steps = new Set([...recorded, ...actual].map(({ step }) => step));
  return [...steps].flatMap((step) => {
    const [first, second] = [recorded, actual].map((all) => all.find((one) => one.step === step));
    return compare(step, [], first, second);
  });
}

function compare(step: string, path: string[], recorded: unknown, actual: unknown): Mismatch[] {
  if (isObject(recorded) && isObject(actual) && Array.isArray(recorded) === Array.isArray(actual)) {
    const keys = new Set([...Object.keys(recorded), ...Object.keys(actual)]);
    return [...keys].flatMap((key) => compare(step, [...path, key], recorded[key], actual[key]));
  }
  return recorded === actual ? [] : [{ step, field: path.join('.'), recorded, actual }];
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

function fileOf(major: number, folder: URL | string = import.meta.url): URL {
  return new URL(`./${major}.jsonl`, folder);
}
