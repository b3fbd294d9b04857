// Generates api/docker-engine.json: `node scripts/extract-openapi.mjs SWAGGER.YAML`.
//
// The input is moby's api/swagger.yaml (https://github.com/moby/moby, Apache-2.0). The output is an
// OpenAPI 3.1 document with the operations of a swarm manager and all schemas that they reference.
// api/weft.json describes the operations that weft adds or rejects.
import { readFileSync, writeFileSync } from 'node:fs';
import { parse } from 'yaml';

const TARGET = 'api/docker-engine.json';

/**
 * First segments of the API paths to extract: the system endpoints that every client calls, and the
 * swarm endpoints.
 */
const FAMILIES = [
  ...['_ping', 'version', 'info', 'events'],
  ...['swarm', 'nodes', 'services', 'tasks', 'networks', 'secrets', 'configs'],
];
/**
 * Keys that Swagger 2.0 puts directly on a parameter or header, and that OpenAPI 3.1 puts into its
 * `schema`.
 */
const SCHEMA_KEYS = [
  ...['type', 'format', 'items', 'enum', 'default', 'minimum', 'maximum'],
  ...['pattern', 'minLength', 'maxLength', 'minItems', 'maxItems', 'uniqueItems'],
];
/** Map from moby's format names to JSON Schema's format names. Undefined drops the format. */
const FORMATS = {
  dateTime: 'date-time',
  'ip-address': undefined,
  cidr: undefined,
  CIDR: undefined,
};

const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value);
const mapValues = (object, change) =>
  Object.fromEntries(Object.entries(object ?? {}).map(([key, value]) => [key, change(value)]));
const pick = (object, keys) =>
  Object.fromEntries(keys.filter((key) => key in object).map((key) => [key, object[key]]));

/** Converts a Swagger 2.0 schema to JSON Schema 2020-12. */
function convertSchema(schema) {
  const out = {};
  for (const [key, value] of Object.entries(schema)) {
    if (key.startsWith('x-')) continue;
    if (key === '$ref') out.$ref = value.replace('#/definitions/', '#/components/schemas/');
    else if (key === 'properties') out.properties = mapValues(value, convertSchema);
    else if (key === 'items' || (key === 'additionalProperties' && isObject(value))) {
      out[key] = convertSchema(value);
    } else if (key === 'allOf') out.allOf = value.map(convertSchema);
    else if (key === 'example') out.examples = [value];
    else if (key === 'format' && value in FORMATS) {
      if (FORMATS[value] !== undefined) out.format = FORMATS[value];
    } else out[key] = value;
  }
  return schema['x-nullable'] === true ? orNull(out) : out;
}

function orNull(schema) {
  if ('type' in schema) {
    const { type, enum: values, ...rest } = schema;
    return { type: [type, 'null'], ...(values ? { enum: [...values, null] } : {}), ...rest };
  }
  const { description, examples, ...rest } = schema;
  return {
    ...(description === undefined ? {} : { description }),
    anyOf: [rest, { type: 'null' }],
    ...(examples === undefined ? {} : { examples }),
  };
}

function convertParameter(parameter) {
  const { name, in: place, description, required, collectionFormat } = parameter;
  return {
    name,
    in: place,
    ...(description === undefined ? {} : { description }),
    ...(required || place === 'path' ? { required: true } : {}),
    ...(collectionFormat === 'multi' ? { style: 'form', explode: true } : {}),
    schema: convertSchema(pick(parameter, SCHEMA_KEYS)),
  };
}

function convertBody({ description, required, schema }, consumes) {
  return {
    ...(description === undefined ? {} : { description }),
    ...(required ? { required: true } : {}),
    content: contentOf(consumes, { schema: convertSchema(schema) }),
  };
}

function contentOf(mediaTypes, value) {
  return Object.fromEntries(mediaTypes.map((type) => [type, value]));
}

function convertResponse({ description, schema, headers, examples }, produces) {
  const example = examples?.['application/json'];
  const isError = schema?.$ref === '#/definitions/ErrorResponse';
  const media = {
    ...(schema === undefined ? {} : { schema: convertSchema(schema) }),
    ...(example === undefined ? {} : { example }),
  };
  return {
    description,
    ...(headers === undefined
      ? {}
      : {
          headers: mapValues(headers, (header) => ({
            ...pick(header, ['description']),
            schema: convertSchema(pick(header, SCHEMA_KEYS)),
          })),
        }),
    // Error responses are always JSON, regardless of the operation's media types.
    ...(schema === undefined
      ? {}
      : { content: contentOf(isError ? ['application/json'] : produces, media) }),
  };
}

function convertOperation(operation, defaults) {
  const { parameters = [], responses, produces, consumes, tags, ...fields } = operation;
  const body = parameters.find((parameter) => parameter.in === 'body');
  const others = parameters.filter((parameter) => parameter.in !== 'body');
  if (others.some((parameter) => parameter.in === 'formData')) {
    throw new Error(`${fields.operationId} has form data, which this script does not convert`);
  }
  return {
    ...pick(fields, ['operationId', 'summary', 'description', 'deprecated']),
    tags,
    ...(others.length === 0 ? {} : { parameters: others.map(convertParameter) }),
    ...(body === undefined
      ? {}
      : { requestBody: convertBody(body, consumes ?? defaults.consumes) }),
    responses: mapValues(responses, (response) =>
      convertResponse(response, produces ?? defaults.produces),
    ),
  };
}

/** Returns the names of all component schemas that `value` references, directly or indirectly. */
function componentsOf(value, schemas, found = new Set()) {
  for (const [, name] of JSON.stringify(value).matchAll(/"#\/components\/schemas\/([^"]+)"/g)) {
    if (found.has(name)) continue;
    found.add(name);
    componentsOf(schemas[name], schemas, found);
  }
  return found;
}

function extract(swagger) {
  // moby's operations use JSON unless they declare another media type.
  const defaults = { consumes: ['application/json'], produces: ['application/json'] };
  const isOurs = ([path]) => FAMILIES.includes(path.split('/')[1]);
  const paths = mapValues(
    Object.fromEntries(Object.entries(swagger.paths).filter(isOurs)),
    (item) => mapValues(item, (operation) => convertOperation(operation, defaults)),
  );
  const schemas = mapValues(swagger.definitions, convertSchema);
  const used = componentsOf(paths, schemas);
  const tags = new Set(
    Object.values(paths)
      .flatMap(Object.values)
      .flatMap(({ tags }) => tags),
  );
  return {
    openapi: '3.1.0',
    info: {
      title: swagger.info.title,
      version: swagger.info.version,
      license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
      description:
        `The swarm family of version ${swagger.info.version} of the Docker Engine API, extracted by ` +
        'scripts/extract-openapi.mjs from api/swagger.yaml of https://github.com/moby/moby, which is ' +
        'under the Apache License 2.0.',
    },
    servers: [{ url: swagger.basePath }, { url: '/' }],
    tags: swagger.tags
      .filter(({ name }) => tags.has(name))
      .map((tag) => pick(tag, ['name', 'description'])),
    paths,
    components: {
      schemas: pick(schemas, [...used].sort()),
    },
  };
}

const [source] = process.argv.slice(2);
if (source === undefined) {
  console.error('usage: node scripts/extract-openapi.mjs SWAGGER.YAML');
  process.exit(1);
}
const document = extract(parse(readFileSync(source, 'utf8')));
writeFileSync(TARGET, `${JSON.stringify(document, undefined, 1)}\n`);
