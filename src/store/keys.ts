const SURROGATE_FIRST = 0xd800;
const SURROGATE_LAST = 0xdfff;
const CODE_POINT_MAX = 0x10_ffff;

/** Keys are compared as UTF-8, so an empty one or a lone surrogate throws a RangeError. */
export function checkKey(key: string): void {
  if (key === '' || !key.isWellFormed()) {
    throw new RangeError(
      `Cannot use ${JSON.stringify(key)} as a key: expected well-formed text, not empty`,
    );
  }
}

/** Compares by UTF-8 bytes. `<` compares UTF-16 units, which puts U+10000 before U+FFFF. */
export function compareKeys(a: string, b: string): number {
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at += 1) {
    if (a.charCodeAt(at) === b.charCodeAt(at)) continue;
    // If the strings first differ in a low surrogate, those sort like the full code points.
    return codePointAt(a, at) - codePointAt(b, at);
  }
  return a.length - b.length;
}

/**
 * Returns the smallest string after all strings with `prefix`, in UTF-8 byte order. Returns
 * undefined if there is none, so that the range has no upper bound.
 */
export function prefixEnd(prefix: string): string | undefined {
  const codePoints = Array.from(prefix, (char) => codePointAt(char, 0));
  while (codePoints.at(-1) === CODE_POINT_MAX) codePoints.pop();
  const last = codePoints.pop();
  if (last === undefined) return undefined;
  const next = last + 1 === SURROGATE_FIRST ? SURROGATE_LAST + 1 : last + 1;
  return String.fromCodePoint(...codePoints, next);
}

function codePointAt(text: string, at: number): number {
  return text.codePointAt(at) ?? 0;
}
