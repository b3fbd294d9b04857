import type { z } from 'zod';

/**
 * `value` with its fields named as `schema` names them, whatever case they came in: Go reads JSON so
 * (`encoding/json`, Unmarshal), and clients rely on it. The docker CLI writes `Healthcheck` for what
 * the API's document calls `HealthCheck`. A field that is there in its own case stays what it is, and
 * so does one that the schema does not know.
 */
export function withSchemaCase(schema: z.core.$ZodType, value: unknown): unknown {
  const { def } = (schema as z.ZodType)._zod;
  if (Array.isArray(value)) {
    const element = 'element' in def ? (def.element as z.core.$ZodType) : undefined;
    if (element !== undefined) return value.map((item) => withSchemaCase(element, item));
  }
  if ('innerType' in def) return withSchemaCase(def.innerType as z.core.$ZodType, value);
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  if (!('shape' in def)) return value;
  return renameFields(def.shape as z.core.$ZodShape, value);
}

function renameFields(shape: z.core.$ZodShape, value: object): unknown {
  const names = new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name]));
  const renamed = Object.entries(value).map(([given, item]) => {
    const known = names.get(given.toLowerCase());
    if (known === undefined || (known !== given && Object.hasOwn(value, known))) {
      return [given, item] as const;
    }
    const field = shape[known];
    return [known, field === undefined ? item : withSchemaCase(field, item)] as const;
  });
  return Object.fromEntries(renamed);
}
