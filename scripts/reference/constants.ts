// Reads numeric constants from the text of the source. An import would reach only the exported
// ones, load native modules, and give values that depend on this host.
import { globSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { runInNewContext } from 'node:vm';

const SOURCES = globSync(join(import.meta.dirname, '../../src/**/*.{ts,tsx}'));
const CONSTANT_NAME = /\b[A-Z][A-Z\d_]+\b/g;
const COMMENT = /\/\*.*?\*\/|\/\/[^\n]*/gs;

/** Functions that constants may call. Ticks stay milliseconds, and the host has several cores. */
const STAND_INS = { toTicks: (ms: number) => ms, availableParallelism: () => 2 };

/**
 * Evaluates an expression of the top-level constants that a source file declares or imports.
 *
 * @param file - Name of a file in `src`, without its folder.
 */
export function numberIn(file: string, expression: string): number {
  const value = evaluate(file, expression);
  if (typeof value === 'bigint' || Number.isFinite(value)) return Number(value);
  throw new Error(`Cannot use ${expression} of ${file}: it is ${value}, expected a number`);
}

function evaluate(file: string, expression: string): unknown {
  const names = expression.match(CONSTANT_NAME) ?? [];
  const constants = Object.fromEntries(names.map((name) => [name, constantIn(file, name)]));
  return runInNewContext(`(${expression})`, { ...STAND_INS, ...constants }, file);
}

function constantIn(file: string, name: string): unknown {
  const source = sourceOf(file);
  const declaration = `^(?:export )?const ${name}(?::[^=]+)? =(.+?)(?: as const)?;(?: //|$)`;
  const [, value] = new RegExp(declaration, 'ms').exec(source) ?? [];
  if (value !== undefined) return evaluate(file, value.replaceAll(COMMENT, ''));
  const [, origin] =
    new RegExp(`^import {[^}]*\\b${name}\\b[^}]*} from '(.+)'`, 'm').exec(source) ?? [];
  if (origin !== undefined) return constantIn(basename(origin), name);
  throw new Error(`Cannot find ${name} in ${file}: expected a top-level constant or its import`);
}

function sourceOf(file: string): string {
  const [path, ...others] = SOURCES.filter((one) => basename(one) === file);
  if (path !== undefined && others.length === 0) return readFileSync(path, 'utf8');
  throw new Error(`Cannot read ${file}: expected exactly one file of that name in src`);
}
