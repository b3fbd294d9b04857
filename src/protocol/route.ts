// A route is declared once, in ./messages. Servers, clients and api/weft.json derive from it.
// This file loads no package, because the CLI must start fast.
import type { z } from 'zod';
import type { Infer, Input } from '../core/schemas.ts';

/** Request and response. A route without `output` and `stream` answers with status 204. */
export interface Route {
  /** Method and path. The path may have the parameter `:id`. */
  readonly request: `${'GET' | 'POST' | 'DELETE'} /${string}`;
  readonly query?: z.ZodType;
  readonly body?: z.ZodType;
  /** True if errors must not quote the body. */
  readonly isSecret?: true;
  /** Message that replaces all errors about the body. */
  readonly bodyError?: string;
  /** JSON response. Only the answers of other nodes are validated. */
  readonly output?: z.ZodType;
  /** Content type of a streamed response. */
  readonly stream?: string;
  readonly status?: 201;
}

/** Error response, by its name in the API document. */
export type ErrorName =
  | 'NotFound'
  | 'Conflict'
  | 'Taken'
  | 'Differs'
  | 'Failure'
  | 'Unavailable'
  | 'NotAManager';

/** Route on the agent's socket, with its texts for the API document. */
export interface ApiRoute extends Route {
  readonly summary: string;
  readonly description?: string;
  /** Description of `:id`. */
  readonly id?: string;
  /** Description of the successful response. */
  readonly returns: string;
  /** Errors besides those for an invalid or oversized request. */
  readonly errors: readonly ErrorName[];
}

export type Routes = Readonly<Record<string, Route>>;
/** Routes by their operation ID. */
export type ApiRoutes = Readonly<Record<string, ApiRoute>>;

export interface AnySent {
  readonly id?: string;
  /** Undefined values are omitted. */
  readonly query?: Readonly<Record<string, string | number | undefined>>;
  readonly body?: unknown;
}

/** Parts of a request that a client provides. */
export type Sent<R> = (R extends { request: `${string}/:id${string}` }
  ? { readonly id: string }
  : { readonly id?: never }) &
  (R extends { body: infer Body } ? { readonly body: Input<Body> } : { readonly body?: never }) & {
    readonly query?: R extends { query: infer Query } ? Parameters<Input<Query>> : never;
  } & AnySent;

type Parameters<Query> = {
  readonly [Name in keyof Query]: string | number | Extract<Query[Name], undefined>;
};

/** Validated parts of a request. */
export interface Received<R> {
  readonly id: string;
  readonly query: R extends { query: infer Query } ? Infer<Query> : undefined;
  readonly body: R extends { body: infer Body } ? Infer<Body> : undefined;
  /** Aborted when the client has gone. */
  readonly signal: AbortSignal;
}

/** JSON response of a route. */
export type Output<R> = R extends { output: infer Schema } ? Infer<Schema> : undefined;

/** Returns the method and the path of a request. Without `id`, the path keeps its parameter. */
export function splitRequest(request: string, id?: string): [method: string, path: string] {
  const [method = '', path = ''] = request.split(' ');
  return [method, id === undefined ? path : path.replace(':id', encodeURIComponent(id))];
}
