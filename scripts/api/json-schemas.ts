import { z } from 'zod';

type JsonSchema = z.core.JSONSchema.BaseSchema;

/** Converts zod schemas to JSON Schema, and collects those that have an ID. */
export class JsonSchemas {
  readonly components: Record<string, JsonSchema> = {};

  convert(schema: z.core.$ZodType): JsonSchema {
    // The input of a schema is what JSON carries. The wrapper turns a root with an ID into a reference.
    const converted = z.toJSONSchema(z.object({ root: schema }), {
      io: 'input',
      unrepresentable: 'any',
      override: ({ zodSchema, jsonSchema }) => simplify(zodSchema, jsonSchema),
    });
    const text = JSON.stringify(converted).replaceAll('"#/$defs/', '"#/components/schemas/');
    const { $defs, properties } = JSON.parse(text);
    Object.assign(this.components, $defs);
    return properties.root;
  }
}

/** Removes what zod's conversion says about zod rather than about the API. */
function simplify({ _zod: { def } }: z.core.$ZodTypes, json: JsonSchema): void {
  if (json.minimum === Number.MIN_SAFE_INTEGER) delete json.minimum;
  if (json.maximum === Number.MAX_SAFE_INTEGER) delete json.maximum;
  if (json.format === 'date-time') delete json.pattern;
  delete json.propertyNames;
  if (def.type === 'catch') delete json.default;
  if (def.type !== 'object') return;
  // The catchall of `closedObject` refuses every value.
  if (def.catchall !== undefined) json.additionalProperties = false;
  // zod counts a field with `catch` as optional, but every agent writes it.
  const required = Object.keys(def.shape).filter(
    (name) => json.required?.includes(name) || def.shape[name]?._zod.optout !== 'optional',
  );
  const written = required.filter((name) => def.shape[name]?._zod.def.type !== 'default');
  if (written.length > 0) json.required = written;
}
