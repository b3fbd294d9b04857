// The Docker API has 64-bit integers, but a JavaScript number holds only 53 bits. Clients use the
// full range: Ansible puts a timestamp into `ForceUpdate`, and 2^63 - 1 is a common ulimit.
//
// Such fields have the type `number`. A value that a number would round is a `LargeInteger` at run
// time. Arithmetic and `<` use its rounded value, but JSON and text get its exact digits. Use
// `toBigInt` to test such fields for equality or to count with them.

export const INT64_MAX: bigint = 2n ** 63n - 1n;
export const UINT64_MAX: bigint = 2n ** 64n - 1n;

/** Pattern of a JSON text that may hold an integer above 2^53, which has 16 digits. */
const MAY_ROUND = /(?:^|[:,[])\s*-?\d{16}/;
/** Pattern of an integer from the size of 2^53 to the size of 2^64. */
const LONG_INTEGER = /^-?\d{16,20}$/;

/** JSON with access to source text (ECMAScript 2026), which TypeScript does not declare. */
const SOURCE_JSON = JSON as unknown as {
  parse(
    text: string,
    reviver: (key: string, value: unknown, context: { readonly source?: string }) => unknown,
  ): unknown;
  rawJSON(text: string): unknown;
};

/** Number that keeps the decimal digits of an integer beyond the precision of a float. */
class LargeInteger extends Number {
  /** Exact value. The field is public, so that deep comparisons see it. */
  readonly digits: string;

  constructor(digits: string) {
    super(digits);
    this.digits = digits;
  }

  override toString(): string {
    return this.digits;
  }

  toJSON(): unknown {
    return SOURCE_JSON.rawJSON(this.digits);
  }
}

/** Checks whether `value` is a large integer. Code that copies JSON must not descend into one. */
export function isLargeInteger(value: unknown): value is number {
  return value instanceof LargeInteger;
}

/** Converts an integer to a number that JSON and text show with exactly the same digits. */
export function fromBigInt(value: bigint): number {
  const digits = String(value);
  const rounded = Number(digits);
  return String(rounded) === digits ? rounded : (new LargeInteger(digits) as unknown as number);
}

/** Returns the integer that JSON shows for `value`. Throws unless it is one below 10^21. */
export function toBigInt(value: number): bigint {
  return BigInt(String(value));
}

export function isIntegerIn(value: unknown, min: bigint, max: bigint): value is number {
  if (typeof value !== 'number' && !isLargeInteger(value)) return false;
  return /^-?\d+$/.test(String(value)) && toBigInt(value) >= min && toBigInt(value) <= max;
}

/** Adds 1 to a counter such as `ForceUpdate`. The counter wraps around, as Go's `uint64` does. */
export function incremented(counter: number): number {
  return fromBigInt(BigInt.asUintN(64, toBigInt(counter) + 1n));
}

/** Parses JSON as `JSON.parse` does, but keeps 64-bit integers exact. */
export function parseExactJson(text: string): unknown {
  // A reviver slows parsing down severalfold, and few texts need one.
  if (!MAY_ROUND.test(text)) return JSON.parse(text);
  return SOURCE_JSON.parse(text, (_, value, { source = '' }) =>
    LONG_INTEGER.test(source) ? fromBigInt(BigInt(source)) : value,
  );
}
