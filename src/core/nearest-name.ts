const EDITS_MAX = 2;

/** Returns the known name that is closest to a misspelled `name`. The alphabet breaks ties. */
export function nearestName(
  name: string,
  known: readonly string[],
  editsMax: number = EDITS_MAX,
): string | undefined {
  const near = known
    .filter(({ length }) => Math.abs(length - name.length) <= editsMax)
    .sort()
    .map((candidate) => ({ candidate, edits: editDistance(candidate, name) }))
    .filter(({ edits }) => edits <= editsMax);
  return near.sort((a, b) => a.edits - b.edits)[0]?.candidate;
}

/** Returns the optimal string alignment distance, in which two swapped neighbors are one edit. */
function editDistance(a: string, b: string): number {
  let before: number[] = [];
  let row = Array.from({ length: b.length + 1 }, (_, index) => index);
  for (let i = 1; i <= a.length; i += 1) {
    const next = [i];
    for (let j = 1; j <= b.length; j += 1) {
      const replace = (row[j - 1] ?? 0) + (a[i - 1] === b[j - 1] ? 0 : 1);
      const isSwapped = a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      const swap = isSwapped ? (before[j - 2] ?? 0) + 1 : replace;
      next.push(Math.min(replace, swap, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1));
    }
    [before, row] = [row, next];
  }
  return row[b.length] ?? 0;
}
