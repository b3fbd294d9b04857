import { z } from 'zod';
import { type ApiRoute, type ErrorName, splitRequest } from '../../src/protocol/route.ts';
import type { JsonSchemas } from './json-schemas.ts';

type AnyError = ErrorName | 'BadParameter' | 'TooLarge' | 'NotSupported';

const ERRORS: Readonly<Record<AnyError, readonly [status: number, description: string]>> = {
  BadParameter: [400, 'A parameter is invalid, or the API version in the path is not supported.'],
  NotFound: [404, 'The object does not exist.'],
  Conflict: [
    409,
    'The name is already in use, or the object has changed since the client read it.',
  ],
  Taken: [409, 'An address, a port or the interface name is taken.'],
  Differs: [409, "The kernel's state differs. The message lists the differences."],
  TooLarge: [413, 'The request body exceeds the size limit.'],
  Failure: [500, 'The request failed, permanently or temporarily. The message gives the reason.'],
  NotSupported: [
    501,
    'weft does not support this request. The message names the feature and the reason.',
  ],
  NotAManager: [503, 'This host is not in a cluster, or is not a manager.'],
  Unavailable: [503, 'The request may succeed later. `Retry-After` marks a starting agent.'],
};

export function errorResponses(): object {
  const content = jsonContent({ $ref: '#/components/schemas/ErrorResponse' });
  return Object.fromEntries(
    Object.entries(ERRORS).map(([name, [, description]]) => [name, { description, content }]),
  );
}

/** Returns the method of a route, and its path as OpenAPI spells it. */
export function placeOf({ request }: ApiRoute): [method: string, path: string] {
  return splitRequest(request.replace(':id', '{id}'));
}

export function operationOf(operationId: string, route: ApiRoute, schemas: JsonSchemas): object {
  const { summary, description, body } = route;
  const parameters = parametersOf(route, schemas);
  const errors: AnyError[] = ['BadParameter', ...route.errors];
  if (body !== undefined) errors.push('TooLarge');
  return {
    operationId,
    summary,
    description,
    tags: ['weft'],
    parameters: parameters.length === 0 ? undefined : parameters,
    requestBody: body && { required: true, content: jsonContent(schemas.convert(body)) },
    responses: {
      ...successOf(route, schemas),
      ...Object.fromEntries(
        errors.map((name) => [ERRORS[name][0], { $ref: `#/components/responses/${name}` }]),
      ),
    },
  };
}

function parametersOf({ id, query }: ApiRoute, schemas: JsonSchemas): object[] {
  const object = query instanceof z.ZodLazy ? query.unwrap() : query;
  const shape: z.ZodRawShape = object instanceof z.ZodObject ? object.shape : {};
  const inQuery = Object.entries(shape).map(([name, field]) => {
    const { description, required, ...schema } = schemas.convert(field);
    // zod omits the default of a field with a transformation.
    const { success, data } = z.safeParse(field, undefined);
    if (typeof data === 'number' || typeof data === 'boolean') schema.default = data;
    return { name, in: 'query', description, required: success ? required : true, schema };
  });
  if (id === undefined) return inQuery;
  const schema = { type: 'string' };
  return [{ name: 'id', in: 'path', description: id, required: true, schema }, ...inQuery];
}

function successOf(route: ApiRoute, schemas: JsonSchemas): object {
  const { output, stream, status = 200, returns: description } = route;
  if (output === undefined && stream === undefined) return { 204: { description } };
  const schema = output ? schemas.convert(output) : { type: 'string', format: 'binary' };
  const content = { ...(output && jsonContent(schema)), ...(stream && { [stream]: { schema } }) };
  return { [status]: { description, content } };
}

function jsonContent(schema: object): object {
  return { 'application/json': { schema } };
}
