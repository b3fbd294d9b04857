/** Maximum number of edits between a misspelled name and its suggested correction. */
const EDITS_MAX = 2;

/** Returns a known name that `name` may be a misspelling of. */
export function nearestName(name: string, known: readonly string[]): string | undefined {
  return known.filter((candidate) => editDistance(candidate, name) <= EDITS_MAX).sort()[0];
}

/** Returns the Levenshtein distance between two strings. */
function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, index) => index);
  for (let i = 1; i <= a.length; i += 1) {
    const next = [i];
    for (let j = 1; j <= b.length; j += 1) {
      const replace = (row[j - 1] ?? 0) + (a[i - 1] === b[j - 1] ? 0 : 1);
      next.push(Math.min(replace, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1));
    }
    row = next;
  }
  return row[b.length] ?? 0;
}
