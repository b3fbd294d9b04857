/** Variant of `T` in which every field may also be `undefined`. */
export type Undefinable<T> = { readonly [Field in keyof T]: T[Field] | undefined };

/** Returns an object with only the defined fields, or undefined if no field is defined. */
export function definedFields<T extends object>(fields: Undefinable<T>): Partial<T> | undefined {
  const entries = Object.entries(fields).filter(([, value]) => value !== undefined);
  return entries.length === 0 ? undefined : (Object.fromEntries(entries) as Partial<T>);
}
