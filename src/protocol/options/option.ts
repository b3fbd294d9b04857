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
  /** Checks the label of each request. If absent, the code that admits the object checks it. */
  readonly refusal?: Refusal;
}

/**
 * Returns the message that refuses a value, or undefined if the value may be stored.
 *
 * @param place - Label as a field of the request, such as `Labels["weft.volumes"]`.
 * @param stored - Value that the object has now.
 */
export type Refusal = (place: string, text: string, stored?: string) => string | undefined;

/** Feature of nodes without which an option would be ignored. */
export interface Gate {
  readonly feature: NodeFeature;
  /** Checks whether a value needs the feature. By default, every value does. */
  readonly isNeeded?: (text: string) => boolean;
  /**
   * If absent, the label keeps an older node from becoming a manager.
   * - `record`: only a record or its mark does, because an older version may have stored the label
   *   as a plain one.
   * - `first-use`: nothing does, but every node needs the feature when a service gets the label.
   */
  readonly checkedBy?: 'record' | 'first-use';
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

/** Adds the refusal of every value that does not parse. */
export function checked<S extends Syntax<unknown>>(syntax: S): S & { readonly refusal: Refusal } {
  const refusal: Refusal = (place, text) =>
    syntax.parse(text) === undefined
      ? `Invalid ${place}: ${JSON.stringify(text)} was given, expected ${syntax.expected}`
      : undefined;
  return { ...syntax, refusal };
}

/** Like {@link checked}, but accepts an empty value, and one that an older version has stored. */
export function checkedIfNew<S extends Syntax<unknown>>(
  syntax: S,
): S & { readonly refusal: Refusal } {
  const { refusal } = checked(syntax);
  return {
    ...syntax,
    refusal: (place, text, stored) =>
      text === '' || text === stored ? undefined : refusal(place, text),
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
