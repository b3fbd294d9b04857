// Kinds of TCP options (RFC 9293 section 3.1, RFC 7323, RFC 2018).
const OPTION_END = 0;
export const OPTION_NONE = 1;
export const OPTION_MSS = 2;
export const OPTION_WINDOW_SCALE = 3;
export const OPTION_SACK_PERMITTED = 4;
export const OPTION_TIMESTAMPS = 8;

/**
 * Returns the offset of the first TCP option from `start` that is not padding. The option lies
 * wholly before `end`, and its second byte is its length.
 *
 * @returns 0 at the end of the options, or at a malformed option
 */
export function nextOption(view: DataView, start: number, end: number): number {
  let at = start;
  while (at < end && view.getUint8(at) === OPTION_NONE) at += 1;
  if (at + 2 > end || view.getUint8(at) === OPTION_END) return 0;
  const bytes = view.getUint8(at + 1);
  return bytes < 2 || at + bytes > end ? 0 : at;
}
