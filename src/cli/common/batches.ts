/** Maximum number of parallel requests. A Unix socket refuses connections beyond its backlog. */
const BATCH_SIZE = 32;

/** Calls `request` for each item, a few items at a time. Returns the results in the items' order. */
export async function mapInBatches<Item, Result>(
  items: readonly Item[],
  request: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let start = 0; start < items.length; start += BATCH_SIZE) {
    results.push(...(await Promise.all(items.slice(start, start + BATCH_SIZE).map(request))));
  }
  return results;
}
