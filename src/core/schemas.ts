// Building blocks of the schemas from which types, validation and api/weft.json derive.
import * as z from 'zod';

type Frozen<T> = T extends string | number
  ? T
  : T extends object
    ? { readonly [Key in keyof T]: Frozen<T[Key]> }
    : T;

/** Read-only type of the values that a schema returns. */
export type Infer<Schema> = Frozen<z.output<Schema>>;
/** Read-only type of the values that a schema accepts. */
export type Input<Schema> = Frozen<z.input<Schema>>;

/** Variant of `T` for values that no schema has given their defaults. */
export type WithoutDefaults<T, Defaults extends keyof T> = Omit<T, Defaults> &
  Partial<Pick<T, Defaults>>;

/** Variant of `T` that another version may have written: all fields are optional, except in maps. */
export type Loose<T> = T extends readonly (infer Item)[]
  ? readonly Loose<Item>[]
  : T extends object
    ? string extends keyof T
      ? T
      : { readonly [Field in keyof T]?: Loose<T[Field]> }
    : T;

export const text = z.string();
export const texts = z.array(text);
export const integer = z.int();
export const flag = z.boolean();
export const port = z.int().min(1).max(65_535);
export const time = text.meta({ format: 'date-time' });

/** Returns the schema of a text that is cut, not refused, if it is too long. */
export function cutText(charsMax: number) {
  return z.string('expected a string').transform((value) => value.slice(0, charsMax));
}

/** Returns an optional field with its description for the API document. */
export function optional<Schema extends z.ZodType>(
  schema: Schema,
  description: string,
): z.ZodOptional<Schema> {
  return schema.optional().describe(description);
}

/** Defers a schema to its first use. Each built field costs a kilobyte, and most are never used. */
export function lazy<Schema extends z.ZodType>(build: () => Schema): z.ZodLazy<Schema> {
  let built: Schema | undefined; // The copies that `describe` makes share the schema.
  return z.lazy(() => (built ??= build()));
}

export function lazyObject<Shape extends z.ZodRawShape>(
  shape: () => Shape,
): z.ZodLazy<z.ZodObject<Shape>> {
  return lazy(() => z.object(shape()));
}

/** Returns a {@link lazyObject} that has the name `id` in the API document. */
export function component<Shape extends z.ZodRawShape>(
  id: string,
  shape: () => Shape,
): z.ZodLazy<z.ZodObject<Shape>> {
  return lazy(() => z.object(shape()).meta({ id }));
}
