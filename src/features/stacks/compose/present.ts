/** Type `T` with every property optional but never undefined. */
export type Present<T> = { [K in keyof T]?: Exclude<T[K], undefined> };

/** Returns a copy without properties that are undefined, empty arrays or empty objects. */
export function present<T extends object>(object: T): Present<T> {
  const kept = Object.entries(object).filter(([, value]) => !isEmpty(value));
  return Object.fromEntries(kept) as Present<T>;
}

/** Drops empty properties like {@link present}, but returns undefined if no property remains. */
export function presentOrNone<T extends object>(object: T): Present<T> | undefined {
  const result = present(object);
  return Object.keys(result).length === 0 ? undefined : result;
}

function isEmpty(value: unknown): boolean {
  if (value === undefined) return true;
  if (Array.isArray(value)) return value.length === 0;
  return typeof value === 'object' && value !== null && Object.keys(value).length === 0;
}
