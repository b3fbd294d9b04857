// A Go string holds any bytes, but a JavaScript string holds characters. Templates represent a byte
// outside valid UTF-8 as a lone surrogate from U+DC80 to U+DCFF, as Python does (PEP 383).

const SURROGATE_BASE = 0xdc00;
const STRAY_BYTE = /^[\udc80-\udcff]$/;
/** Pattern of a valid UTF-8 sequence of several bytes (RFC 3629 section 4), or one other byte. */
const SEQUENCE =
  /[\xc2-\xdf][\x80-\xbf]|(?:\xe0[\xa0-\xbf]|\xed[\x80-\x9f]|[\xe1-\xec\xee\xef][\x80-\xbf])[\x80-\xbf]|(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}|[\x80-\xff]/g;
const NOT_ASCII = /[^\0-\x7f]/gu;

/** Decodes UTF-8 without loss. `bytes` has one character per byte, as from `atob`. */
export function fromBytes(bytes: string): string {
  return bytes.replace(SEQUENCE, (sequence) => {
    const first = sequence.charCodeAt(0);
    if (sequence.length === 1) return String.fromCharCode(SURROGATE_BASE + first);
    let code = first & (0x7f >> sequence.length);
    for (const next of sequence.slice(1)) code = (code << 6) | (next.charCodeAt(0) & 0x3f);
    return String.fromCodePoint(code);
  });
}

/** Reverses {@link fromBytes}. Returns one character for each byte, as `btoa` expects them. */
export function toBytes(text: string): string {
  return text.replace(NOT_ASCII, (character) => {
    const code = character.codePointAt(0) ?? 0;
    if (isStrayByte(character)) return String.fromCharCode(code - SURROGATE_BASE);
    const length = code < 0x800 ? 2 : code < 0x1_0000 ? 3 : 4;
    let bytes = String.fromCharCode(((0xf00 >> length) & 0xff) | (code >> (6 * (length - 1))));
    for (let shift = 6 * (length - 2); shift >= 0; shift -= 6) {
      bytes += String.fromCharCode(0x80 | ((code >> shift) & 0x3f));
    }
    return bytes;
  });
}

/** Checks whether `character` represents a byte outside valid UTF-8. */
export function isStrayByte(character: string): boolean {
  return STRAY_BYTE.test(character);
}

/** Formats the code of a character or byte with at least `digits` hexadecimal digits. */
export function hexOf(character: string, digits: number): string {
  return (character.codePointAt(0) ?? 0).toString(16).padStart(digits, '0');
}
