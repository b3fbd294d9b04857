/** Created on first use, because a collator loads ICU's data. */
let collator: Intl.Collator | undefined;

/** Compares names in natural order, so `web.2` sorts before `web.10`. */
export function compareNames(a: string, b: string): number {
  collator ??= new Intl.Collator('en', { numeric: true });
  return collator.compare(a, b);
}
