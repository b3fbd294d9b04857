// An option is a setting that Docker's API has no field for. A label stores it, so that every client
// of that API can set it and keeps it.

import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { parseDurationNs } from '../../core/units.ts';
import type { NodeFeature } from './version-gates.ts';

export interface OptionRow {
  /** Name of the label, or of a network's driver option. */
  readonly label: string;
  /** Flag with the placeholder of its value, such as `--hold <duration>`. */
  readonly flag?: string;
  /** Key of a service in a Compose file. */
  readonly composeKey?: string;
  /** Valid values, for error messages and the reference. */
  readonly expected: string;
  readonly default?: string;
  /** Help of the flag, and meaning in the reference. */
  readonly help: string;
  /** Undefined only if every released version knows the option, or may safely ignore it. */
  readonly gate: Gate | undefined;
}

/** Feature of nodes without which an option would be ignored. */
export interface Gate {
  readonly feature: NodeFeature;
  /** Checks whether a value needs the feature. By default, every value does. */
  readonly isNeeded?: (text: string) => boolean;
}

/** Text form of an option's values. */
export interface Syntax<T> {
  readonly expected: string;
  /** All valid texts, if they are few. */
  readonly choices?: readonly string[];
  /** Returns undefined if the text is invalid. */
  readonly parse: (text: string) => T | undefined;
}

/** Returns the label of an option and its Compose key, which have the same name. */
export function named(name: string): { readonly label: string; readonly composeKey: string } {
  return { label: `weft.${name}`, composeKey: `x-weft-${name.replace('.', '-')}` };
}

export function oneOf<const T extends string>(...choices: readonly T[]): Required<Syntax<T>> {
  const quoted = choices.map((choice) => `"${choice}"`);
  return {
    expected: `${quoted.slice(0, -1).join(', ')} or ${quoted.at(-1)}`,
    choices,
    parse: (text) => choices.find((choice) => choice === text),
  };
}

/** Returns the syntax of a duration, whose value is in milliseconds. */
export function durationMs(min: string, max: string): Syntax<number> {
  const [minNs = 0, maxNs = 0] = [min, max].map(parseDurationNs);
  return {
    expected: `a duration from ${min} to ${max}`,
    parse: (text) => {
      const ns = parseDurationNs(text) ?? Number.NaN;
      return ns >= minNs && ns <= maxNs ? Math.ceil(ns / NANOSECONDS_PER_MS) : undefined;
    },
  };
}
