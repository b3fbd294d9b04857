/** Pairs items that have no id with unique keys, so that their elements survive an update. */
export function withKeys<Item>(
  items: readonly Item[],
  identityOf: (item: Item) => unknown,
): (readonly [string, Item])[] {
  const counts = new Map<string, number>();
  return items.map((item) => {
    const identity = JSON.stringify(identityOf(item));
    const count = counts.get(identity) ?? 0;
    counts.set(identity, count + 1);
    return [`${identity}${count}`, item];
  });
}
