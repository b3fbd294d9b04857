import type { Context, Env, Hono } from 'hono';
import type { z } from 'zod';
import { type Output, type Received, type Route, type Routes, splitRequest } from '../route.ts';
import { malformed } from './manager-error.ts';
import { expectationOf, parseBody } from './request-body.ts';

type Result<R> = R extends { stream: string }
  ? ReadableStream<Uint8Array> | NonNullable<Output<R>>
  : R extends { output: z.ZodType }
    ? Output<R>
    : unknown;

/** One function for each route of a table. */
export type Handlers<Table extends Routes, E extends Env = Env> = {
  readonly [Name in keyof Table]: (
    request: Received<Table[Name]>,
    context: Context<E>,
  ) => Result<Table[Name]> | Promise<Result<Table[Name]>>;
};

/** Adds a table of routes to `app`, which must limit the size of bodies. */
export function serveRoutes<Table extends Routes, E extends Env>(
  app: Hono<E>,
  routes: Table,
  handlers: NoInfer<Handlers<Table, E>>,
): void {
  for (const [name, route] of Object.entries(routes)) {
    const handle = handlers[name] as (request: unknown, context: Context<E>) => unknown;
    const [method, path] = splitRequest(route.request);
    app.on(method, path, async (context) => {
      const { req } = context;
      const query = route.query && readQuery(req.query(), route.query);
      const body = route.body && readBody(route, route.body, await req.text());
      const request = { id: req.param('id'), query, body, signal: req.raw.signal };
      const result = await handle(request, context);
      if (route.stream !== undefined && result instanceof ReadableStream) {
        return context.body(result, 200, { 'content-type': route.stream });
      }
      if (route.output === undefined) return context.body(null, 204);
      return context.json(result as object, route.status ?? 200);
    });
  }
}

/** @throws {ManagerError} MALFORMED with the first invalid parameter */
export function readQuery<Query>(
  query: Readonly<Record<string, string>>,
  schema: z.ZodType<Query>,
): Query {
  const parsed = schema.safeParse(query);
  if (parsed.success) return parsed.data;
  const issue = parsed.error.issues[0];
  const field = issue?.path.join('.') ?? '';
  const given = query[field] === undefined ? 'nothing' : JSON.stringify(query[field]);
  throw malformed(`Invalid ${field}: ${issue && expectationOf(issue)}, received ${given}`, field);
}

function readBody({ isSecret, bodyError }: Route, schema: z.ZodType, text: string): unknown {
  try {
    return parseBody(schema, text, { isSecret: isSecret === true });
  } catch (cause) {
    throw bodyError === undefined ? cause : malformed(bodyError, undefined, cause);
  }
}
