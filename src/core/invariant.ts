/**
 * Asserts a condition that only a bug in weft can break. `message` names the broken rule. Use it at
 * module boundaries and in cold code, never per packet.
 */
export function invariant(condition: boolean, message: string): asserts condition {
  if (!condition) throw new Error(`Invariant broken: ${message}`);
}
