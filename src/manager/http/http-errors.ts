import type { Context, Env, Hono, MiddlewareHandler } from 'hono';
import { bodyLimit } from 'hono/body-limit';
import type { Log } from '../../core/capabilities.ts';
import { StoreError, type StoreErrorDetail } from '../../core/store-error.ts';
import { httpStatusOf, ManagerError, type ManagerErrorDetail } from '../spec/manager-error.ts';

/**
 * gRPC's names for refusals that come from swarmkit in the engine, which shows them in front of the
 * message (google.golang.org/grpc/status). Programs look for them.
 */
const GRPC_CODES: Readonly<Partial<Record<ManagerErrorDetail['code'], string>>> = {
  INVALID: 'InvalidArgument',
  UNCODED: 'Unknown',
  NAME_CONFLICT: 'AlreadyExists',
  INGRESS_EXISTS: 'AlreadyExists',
  PRECONDITION: 'FailedPrecondition',
  NOT_SUPPORTED: 'Unimplemented',
  OUT_OF_SEQUENCE: 'Unknown',
};
/** Of a store: another try may go through. */
const MAY_PASS: ReadonlySet<StoreErrorDetail['code']> = new Set([
  'STORE_NO_QUORUM',
  'STORE_FENCED',
  'STORE_UNAVAILABLE',
  'STORE_CLOSED',
]);
/** In a refusal of a manager that has found out by this request that it leads no more: nothing was done. */
export const FENCED_HEADER = 'weft-fenced';
/** Characters of a message, of which the last ones say what was expected. */
const MESSAGE_LENGTH_MAX = 800;
const MESSAGE_END_LENGTH = 200;
/** Paths that the engine does not have. */
const OWN_PATH = /^\/weft\//;

/**
 * A refusal as the engine words it.
 *
 * @param path - That was asked for.
 */
export function engineMessage({ detail, message }: ManagerError, path: string): string {
  const grpcCode = GRPC_CODES[detail.code];
  // The engine itself looks for networks of the same name, before it asks swarmkit.
  const isOfEngine = detail.code === 'NAME_CONFLICT' && detail.kind === 'network';
  if (grpcCode === undefined || isOfEngine || OWN_PATH.test(path)) return message;
  return `rpc error: code = ${grpcCode} desc = ${message}`;
}

/** `message` with its beginning and its end, if it repeats something that is too long for it. */
export function boundedMessage(message: string): string {
  if (message.length <= MESSAGE_LENGTH_MAX) return message;
  const start = message.slice(0, MESSAGE_LENGTH_MAX - MESSAGE_END_LENGTH);
  return `${start}…${message.slice(-MESSAGE_END_LENGTH)}`;
}

/** Answers refusals, bugs and unknown paths as Docker does: `{"message": …}`. */
export function answerErrors<E extends Env>(app: Hono<E>, log: Log): void {
  app.onError((error, context) => {
    if (error instanceof ManagerError) {
      const message = boundedMessage(engineMessage(error, context.req.path));
      return context.json({ message }, httpStatusOf(error.detail));
    }
    if (error instanceof StoreError && MAY_PASS.has(error.detail.code)) {
      const headers = error.detail.code === 'STORE_FENCED' ? { [FENCED_HEADER]: '1' } : {};
      return context.json({ message: error.message }, 503, headers);
    }
    const { method, path } = context.req;
    log.error({ err: error, method, path }, 'request failed');
    return context.json({ message: 'internal error: the log of the manager has the details' }, 500);
  });
  app.notFound((context) => context.json({ message: 'page not found' }, 404));
}

/**
 * Refuses bodies of more than `bytesMax`.
 *
 * @param exception - Paths that have another limit.
 */
export function limitBody(
  bytesMax: number,
  exception?: { readonly path: RegExp; readonly bytesMax: number },
): MiddlewareHandler {
  const usual = limitTo(bytesMax);
  if (exception === undefined) return usual;
  const special = limitTo(exception.bytesMax);
  return (context, next) =>
    exception.path.test(context.req.path) ? special(context, next) : usual(context, next);
}

function limitTo(bytesMax: number): MiddlewareHandler {
  return bodyLimit({
    maxSize: bytesMax,
    onError: (context: Context) =>
      context.json({ message: `the request body is too large: ${bytesMax} bytes at most` }, 413),
  });
}
