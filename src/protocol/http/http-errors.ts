import type { Env, Hono } from 'hono';
import type { Log } from '../../core/capabilities.ts';
import { StoreError, type StoreErrorDetail } from '../../core/store-error.ts';
import { DOCKER_REFUSALS } from '../docker/docker-refusals.ts';
import { httpStatusOf, ManagerError, type ManagerErrorDetail } from './manager-error.ts';

/**
 * Names of the gRPC status codes that the Docker Engine puts before swarmkit's error messages
 * (google.golang.org/grpc/status). Clients match on these names.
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
/** Cluster store errors that may be temporary, so that a retry can succeed. */
const TRANSIENT_CODES: ReadonlySet<StoreErrorDetail['code']> = new Set([
  'STORE_NO_QUORUM',
  'STORE_FENCED',
  'STORE_UNAVAILABLE',
  'STORE_CLOSED',
]);
/** Marks a request that failed without effect, because the manager had lost leadership. */
export const FENCED_HEADER = 'weft-fenced';
/** Truncation keeps the end of a message, which states the expected value. */
const MESSAGE_LENGTH_MAX = 800;
const MESSAGE_END_LENGTH = 200;
/** Pattern of weft's own API paths, which the Docker Engine API does not have. */
const OWN_PATH = /^\/weft\//;

/** Formats an error as the engine would for a request to `path`, with any `rpc error:` prefix. */
export function engineMessage({ detail, message }: ManagerError, path: string): string {
  const grpcCode = GRPC_CODES[detail.code];
  // The engine detects a duplicate network name before swarmkit, so that has no gRPC prefix.
  const isOfEngine = detail.code === 'NAME_CONFLICT' && detail.kind === 'network';
  if (grpcCode === undefined || isOfEngine || OWN_PATH.test(path)) return message;
  return `rpc error: code = ${grpcCode} desc = ${message}`;
}

/** Shortens an overlong error message by cutting out its middle. */
export function boundedMessage(message: string): string {
  if (message.length <= MESSAGE_LENGTH_MAX) return message;
  const start = message.slice(0, MESSAGE_LENGTH_MAX - MESSAGE_END_LENGTH);
  return `${start}…${message.slice(-MESSAGE_END_LENGTH)}`;
}

/** Reports refusals, internal errors and unknown paths in Docker's format: `{"message": …}`. */
export function answerErrors<E extends Env>(app: Hono<E>, log: Log): void {
  app.onError((error, context) => {
    if (error instanceof ManagerError) {
      const message = boundedMessage(engineMessage(error, context.req.path));
      return context.json({ message }, httpStatusOf(error.detail));
    }
    if (error instanceof StoreError && TRANSIENT_CODES.has(error.detail.code)) {
      const headers = error.detail.code === 'STORE_FENCED' ? { [FENCED_HEADER]: '1' } : {};
      return context.json({ message: error.message }, 503, headers);
    }
    const { method, path } = context.req;
    log.error({ err: error, method, path }, 'request failed');
    return context.json({ message: 'internal error: the log of the manager has the details' }, 500);
  });
  app.notFound((context) => context.json({ message: DOCKER_REFUSALS.NO_ROUTE }, 404));
}
