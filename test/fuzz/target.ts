/** Result of running a fuzz target on one input. */
export interface Outcome {
  /**
   * Short category of the result. The fuzzer keeps an input that produces a new category, just as
   * for new coverage.
   */
  readonly kind: string;
  /** Complete result as text. The text must not depend on the memory that follows the input. */
  readonly detail: string;
}

/** Fuzz target: a wrapper around code that parses untrusted bytes. */
export interface FuzzTarget {
  /**
   * Name of the target and of its corpus folder. The name consists of letters, digits and dashes.
   */
  readonly name: string;
  /** Maximum length of an input, in bytes. */
  readonly bytesMax: number;
  /**
   * True if the target copies the input before parsing. The fuzzer then skips its out-of-bounds
   * checks.
   */
  readonly isCopied?: true;
  /** Returns valid inputs from which mutation starts. */
  seeds(): readonly Uint8Array[];
  /** Byte sequences from the target's format, which the mutator inserts into inputs. */
  readonly dictionary?: readonly Uint8Array[];
  /**
   * Runs the code under test on `input`, always from the same initial state. May modify `input`.
   *
   * @throws {Error} if the code under test throws, accesses memory out of bounds, allocates too
   *   much, or fails a round trip
   */
  run(input: Uint8Array): Outcome;
}

/**
 * Asserts an invariant of a fuzz target.
 *
 * @throws {Error} with the message `claim` if `condition` is false
 */
export function require(condition: boolean, claim: string): asserts condition {
  if (!condition) throw new Error(claim);
}

/** Encodes text as UTF-8. */
export function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

/** Decodes bytes as UTF-8, replacing invalid sequences. */
export function textOf(bytes: Uint8Array): string {
  return new TextDecoder().decode(bytes);
}
