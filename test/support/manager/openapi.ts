import {
  Ajv2020,
  type AnySchemaObject,
  type ErrorObject,
  type ValidateFunction,
} from 'ajv/dist/2020.js';
import ajvFormats from 'ajv-formats';
import { readApiDocument } from '../../../src/io/api-document.ts';

/** JSON Schema from the OpenAPI document. */
export type Schema = AnySchemaObject;

/** A parameter of an operation. */
export interface Parameter {
  readonly name: string;
  readonly in: 'path' | 'query' | 'header';
  readonly required?: boolean;
  readonly schema: Schema;
}

/** API operation: one HTTP method on one path. */
export interface Operation {
  readonly id: string;
  /** HTTP method in uppercase. */
  readonly method: string;
  /** Path template with `{name}` for each path parameter. */
  readonly path: string;
  readonly parameters: readonly Parameter[];
  /** Schema of the JSON request body. Undefined if the operation takes no JSON body. */
  readonly body: Schema | undefined;
  readonly responses: Readonly<Record<string, ResponseObject>>;
}

interface ResponseObject {
  readonly $ref?: string;
  readonly content?: Readonly<Record<string, { readonly schema?: Schema }>>;
  readonly headers?: Readonly<Record<string, { readonly schema: Schema }>>;
}

const DOCUMENT_ID = 'api';
/**
 * ID of the operation that responds with a stream of JSON values, regardless of its content type.
 */
const EVENTS = 'SystemEvents';
const METHODS = ['get', 'head', 'post', 'put', 'delete'];

/** Ranges of Go's integer types, for which JSON Schema has no formats. */
const INTEGERS: Readonly<Record<string, readonly [number, number]>> = {
  int64: [-(2 ** 63), 2 ** 63],
  uint64: [0, 2 ** 64],
  uint32: [0, 2 ** 32 - 1],
};

/**
 * OpenAPI document that weft serves. Tests validate requests and responses against this document.
 */
export class ApiDocument {
  readonly operations: readonly Operation[];
  readonly #document: Schema;
  readonly #ajv: Ajv2020;
  readonly #validators: Map<Schema, ValidateFunction> = new Map();
  readonly #resolved: WeakMap<Schema, Schema> = new WeakMap();

  private constructor(document: Schema) {
    this.#document = document;
    this.operations = readOperations(document);
    this.#ajv = new Ajv2020({ strict: false, allErrors: true, validateFormats: true });
    ajvFormats.default(this.#ajv);
    for (const [format, [min, max]] of Object.entries(INTEGERS)) {
      const validate = (value: number) => Number.isInteger(value) && value >= min && value <= max;
      this.#ajv.addFormat(format, { type: 'number', validate });
    }
    this.#ajv.addSchema({ ...document, $id: DOCUMENT_ID });
  }

  static async load(): Promise<ApiDocument> {
    return new ApiDocument((await readApiDocument()) as Schema);
  }

  operation(id: string): Operation {
    const found = this.operations.find((operation) => operation.id === id);
    if (found === undefined) throw new Error(`the document has no operation ${id}`);
    return found;
  }

  /** Resolves a schema's `$ref` and merges its `allOf` and `anyOf` parts into one schema. */
  resolve(schema: Schema): Schema {
    const resolved = this.#resolved.get(schema) ?? this.#merge(schema);
    this.#resolved.set(schema, resolved);
    return resolved;
  }

  #merge(schema: Schema): Schema {
    if (typeof schema.$ref === 'string') {
      const { $ref, ...beside } = schema;
      return { ...this.resolve(this.#at($ref)), ...beside };
    }
    const parts = [...(schema.allOf ?? []), ...optional(schema.anyOf)] as Schema[];
    if (parts.length === 0) return schema;
    const { allOf: _, anyOf: __, ...own } = schema;
    return parts.map((part) => this.resolve(part)).reduce(joinSchemas, own);
  }

  /**
   * Validates `value` against `schema`. Returns one message per violation, each with the field's
   * path.
   */
  problems(schema: Schema, value: unknown): string[] {
    const validate = this.#validators.get(schema) ?? this.#ajv.compile(rebase(schema));
    this.#validators.set(schema, validate);
    const isValid = validate(value);
    const wrong = isValid ? [] : (validate.errors ?? []).map(describe);
    return [...wrong, ...this.undocumented(schema, value)];
  }

  /**
   * Returns one message for each field of `value` that `schema` does not define.
   *
   * @param mayBe - Predicate that permits an undocumented field based on the field's value.
   */
  undocumented(
    schema: Schema,
    value: unknown,
    mayBe: (field: unknown) => boolean = () => false,
    path = '',
  ): string[] {
    const { properties, additionalProperties, items } = this.resolve(schema);
    if (Array.isArray(value)) {
      return value.flatMap((item, index) =>
        items === undefined ? [] : this.undocumented(items, item, mayBe, `${path}[${index}]`),
      );
    }
    if (typeof value !== 'object' || value === null) return [];
    if (properties === undefined && additionalProperties === undefined) return [];
    return Object.entries(value).flatMap(([key, field]) => {
      const at = path === '' ? key : `${path}.${key}`;
      const known = Object.hasOwn(properties ?? {}, key) ? properties[key] : additionalProperties;
      if (known === undefined || known === false) {
        return mayBe(field) ? [] : [`${at} is not documented`];
      }
      return known === true ? [] : this.undocumented(known, field, mayBe, at);
    });
  }

  /**
   * Validates a response's status, headers and body against the document. Returns the violations.
   *
   * @param text - Response body.
   */
  responseProblems(operation: Operation, response: Response, text: string): string[] {
    const documented = operation.responses[response.status];
    if (documented === undefined) return [`status ${response.status} is not documented: ${text}`];
    const { content, headers } =
      documented.$ref === undefined ? documented : (this.#at(documented.$ref) as ResponseObject);
    return [
      ...this.#headerProblems(headers, response),
      ...this.#bodyProblems(content, response, text, operation),
    ];
  }

  #headerProblems(headers: ResponseObject['headers'], response: Response): string[] {
    return Object.entries(headers ?? {}).flatMap(([name, { schema }]) => {
      const given = response.headers.get(name);
      if (given === null) return [];
      const value = schema.type === 'boolean' ? JSON.parse(given) : given;
      return this.problems(schema, value).map((problem) => `header ${name}: ${problem}`);
    });
  }

  #bodyProblems(
    content: ResponseObject['content'],
    response: Response,
    text: string,
    { id, method }: Operation,
  ): string[] {
    if (content === undefined || method === 'HEAD') {
      return text === '' ? [] : [`a body, where none is documented: ${text.slice(0, 80)}`];
    }
    const type = response.headers.get('content-type')?.split(';')[0] ?? 'none';
    const media = content[type];
    if (media === undefined) return [`content type ${type}: expected ${Object.keys(content)}`];
    if (media.schema === undefined || media.schema.format === 'binary') return [];
    if (type === 'text/plain') return this.problems(media.schema, text);
    const values = id === EVENTS ? text.split('\n').filter(Boolean) : [text];
    const { schema } = media;
    return values.flatMap((value) => this.problems(schema, JSON.parse(value)));
  }

  #at(pointer: string): Schema {
    let at: Schema = this.#document;
    for (const key of pointer.replace('#/', '').split('/')) at = at[key];
    if (at === undefined) throw new Error(`the document has no ${pointer}`);
    return at;
  }
}

function readOperations(document: Schema): Operation[] {
  return Object.entries(document.paths as Record<string, Schema>).flatMap(([path, item]) =>
    METHODS.filter((method) => method in item).map((method) => {
      const { operationId, parameters = [], requestBody, responses } = item[method];
      const body = requestBody?.content?.['application/json']?.schema;
      return { id: operationId, method: method.toUpperCase(), path, parameters, body, responses };
    }),
  );
}

/**
 * Returns the non-null alternatives of an `anyOf`, so a nullable type resolves to the plain type.
 */
function optional(anyOf: readonly Schema[] | undefined): readonly Schema[] {
  return (anyOf ?? []).filter(({ type }) => type !== 'null');
}

function joinSchemas(left: Schema, right: Schema): Schema {
  return {
    ...left,
    ...right,
    ...(left.properties || right.properties
      ? { properties: { ...left.properties, ...right.properties } }
      : {}),
    ...(left.required || right.required
      ? { required: [...(left.required ?? []), ...(right.required ?? [])] }
      : {}),
  };
}

/** Copies a schema and makes its references absolute, so the copy compiles outside the document. */
function rebase(schema: Schema): Schema {
  return JSON.parse(JSON.stringify(schema).replaceAll('"$ref":"#/', `"$ref":"${DOCUMENT_ID}#/`));
}

function describe({ instancePath, message, params }: ErrorObject): string {
  const path = instancePath
    .slice(1)
    .replaceAll(/\/(\d+)/g, '[$1]')
    .replaceAll('/', '.');
  const allowed = Array.isArray(params.allowedValues) ? ` ${params.allowedValues.join(', ')}` : '';
  return `${path === '' ? 'the body' : path} ${message}${allowed}`;
}
