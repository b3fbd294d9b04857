/** Allocated addresses or VNIs with their holders, sorted by number, without duplicates. */
export type Allocations = readonly (readonly [number, ...(readonly string[])])[];

/** Range of addresses or VNIs to search for a free number. Both bounds are inclusive. */
export interface SearchRange {
  readonly first: number;
  readonly last: number;
  /** Start of the search. If it is out of range, the search starts at `first`. */
  readonly from: number;
  /** Addresses or VNIs that are free but must not be allocated by this search. */
  readonly except?: ReadonlySet<number>;
}

/** Returns the index of the first allocation at or above `value`, or `allocations.length`. */
export function lowerBound(allocations: Allocations, value: number): number {
  let low = 0;
  let high = allocations.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const allocation = allocations[middle];
    if (allocation !== undefined && allocation[0] < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * Finds the first free number from `range.from` on, if any, wrapping at the end (next-fit). Costs a
 * binary search plus a scan of consecutive allocations.
 */
export function nextFree(allocations: Allocations, range: SearchRange): number | undefined {
  const { first, last } = range;
  const from = range.from < first || range.from > last ? first : range.from;
  return (
    firstFree(allocations, { ...range, first: from, last }) ??
    firstFree(allocations, { ...range, first, last: from - 1 })
  );
}

function firstFree(allocations: Allocations, range: SearchRange): number | undefined {
  let index = lowerBound(allocations, range.first);
  for (let candidate = range.first; candidate <= range.last; candidate += 1) {
    if (allocations[index]?.[0] === candidate) index += 1;
    else if (range.except?.has(candidate) !== true) return candidate;
  }
  return undefined;
}
