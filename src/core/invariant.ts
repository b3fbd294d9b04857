/**
 * Asserts a condition that only a bug in weft can break. Use it at module boundaries and in cold
 * code, never per packet.
 *
 * @param message - Sentence that names the broken rule.
 * @throws {Error} if `condition` is false
 */
export function invariant(condition: boolean, message: string): asserts condition {
  if (!condition) throw new Error(`Invariant broken: ${message}`);
}
