// Changes between versions of an immutable list, whose unchanged items stay the same objects.

/** An item that has changed is in both lists, as its old and its new object. */
export interface ListChanges<Item> {
  readonly removed: readonly Item[];
  readonly added: readonly Item[];
}

/** Compares two lists without reading their items. */
export function listChanges<Item extends object>(
  before: readonly Item[],
  after: readonly Item[],
): ListChanges<Item> {
  if (before === after) return { removed: [], added: [] };
  const shared = Math.min(before.length, after.length);
  let head = 0;
  while (head < shared && before[head] === after[head]) head++;
  let tail = 0;
  while (head + tail < shared && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const removed = new Set(before.slice(head, before.length - tail));
  const added = after.slice(head, after.length - tail).filter((item) => !removed.delete(item));
  return { removed: [...removed], added };
}

/** Filter for the versions of one list, which tests only the new items. */
export class Selection<Item extends object> {
  readonly #isSelected: (item: Item) => boolean;
  #list: readonly Item[] = [];
  #selected: readonly Item[] = [];

  constructor(isSelected: (item: Item) => boolean) {
    this.#isSelected = isSelected;
  }

  /** Returns the selected items in any order, and the same array while they do not change. */
  of(list: readonly Item[]): readonly Item[] {
    const { removed, added } = listChanges(this.#list, list);
    this.#list = list;
    const gone = new Set(removed.filter(this.#isSelected));
    const come = added.filter(this.#isSelected);
    if (gone.size + come.length > 0)
      this.#selected = [...this.#selected.filter((item) => !gone.has(item)), ...come];
    return this.#selected;
  }
}
