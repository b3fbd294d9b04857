import { CodedError } from '../../core/coded-error.ts';

/** Machine-readable reason why the manager refused a request. */
export type ManagerErrorDetail =
  /** The request has invalid JSON, a field of the wrong type, or an invalid query parameter. */
  | { readonly code: 'MALFORMED'; readonly field?: string }
  /** The request is well-formed but has an invalid value. */
  | { readonly code: 'INVALID'; readonly field?: string }
  /** The request has an invalid value, which swarmkit reports without a gRPC code. */
  | { readonly code: 'UNCODED'; readonly field?: string }
  | { readonly code: 'NOT_FOUND'; readonly kind: ObjectKind; readonly reference: string }
  /** The name or ID prefix in the request matches several objects. */
  | { readonly code: 'AMBIGUOUS'; readonly kind: ObjectKind; readonly matches: number }
  /** An object of the same kind already has the requested name. */
  | { readonly code: 'NAME_CONFLICT'; readonly kind: ObjectKind; readonly name: string }
  /** An object with this name exists, but its setting `field` differs from the request. */
  | { readonly code: 'MISMATCH'; readonly kind: ObjectKind; readonly field: string }
  /** The request creates an ingress network, but the cluster already has one. */
  | { readonly code: 'INGRESS_EXISTS' }
  /** The request is valid, but the current cluster state does not allow it. */
  | { readonly code: 'PRECONDITION' }
  /** The object to update has changed since the client read its version. */
  | { readonly code: 'OUT_OF_SEQUENCE'; readonly given: number; readonly current: number }
  | { readonly code: 'FORBIDDEN' }
  /** An unlock was requested, but the manager is not locked. */
  | { readonly code: 'NOT_LOCKED' }
  | { readonly code: 'UNAUTHENTICATED' }
  /** Neither the Docker Engine nor weft supports the requested operation. */
  | { readonly code: 'NOT_SUPPORTED' }
  /** The Docker Engine supports the requested operation, but weft does not. */
  | { readonly code: 'NOT_AVAILABLE' }
  /** The node must open a session with the leader before it sends status reports. */
  | { readonly code: 'NO_SESSION' }
  /** The cluster store cannot accept writes at the moment. */
  | { readonly code: 'UNAVAILABLE' }
  /** The node that holds a task's log cannot deliver the log at the moment. */
  | { readonly code: 'LOG_UNAVAILABLE'; readonly isAbsent?: true };

/** Kind of object, as the API's error messages name it. */
export type ObjectKind =
  | 'node'
  | 'network'
  | 'service'
  | 'task'
  | 'secret'
  | 'config'
  | 'address'
  | 'address pool'
  | 'volume'
  | 'log request'
  | 'gossip key';

export type RefusalStatus = 400 | 401 | 403 | 404 | 409 | 501 | 503;

/** HTTP status for each error code, following Docker's mapping (moby `api/server/httpstatus`). */
const HTTP_STATUS: Readonly<Record<ManagerErrorDetail['code'], RefusalStatus>> = {
  MALFORMED: 400,
  INVALID: 400,
  UNCODED: 400,
  NOT_FOUND: 404,
  AMBIGUOUS: 400,
  NAME_CONFLICT: 409,
  MISMATCH: 409,
  INGRESS_EXISTS: 409,
  PRECONDITION: 400,
  OUT_OF_SEQUENCE: 409,
  FORBIDDEN: 403,
  NOT_LOCKED: 409,
  UNAUTHENTICATED: 401,
  NOT_SUPPORTED: 501,
  NOT_AVAILABLE: 501,
  NO_SESSION: 409,
  UNAVAILABLE: 503,
  LOG_UNAVAILABLE: 503,
};

/** Refusal of a request by the manager. Match on `detail.code`, never on `message`. */
export class ManagerError extends CodedError<ManagerErrorDetail> {
  override readonly name = 'ManagerError';
}

export function httpStatusOf(detail: ManagerErrorDetail): RefusalStatus {
  return HTTP_STATUS[detail.code];
}

/** `field` is a path such as `IPAM.Config`, or undefined if the whole request is at fault. */
export function invalid(message: string, field?: string, cause?: unknown): ManagerError {
  return refusal('INVALID', message, field, cause);
}

export function malformed(message: string, field?: string, cause?: unknown): ManagerError {
  return refusal('MALFORMED', message, field, cause);
}

/** `field` is undefined if the whole request is at fault. */
export function refusal(
  code: 'INVALID' | 'MALFORMED' | 'UNCODED',
  message: string,
  field: string | undefined,
  cause?: unknown,
): ManagerError {
  return new ManagerError(
    { code, ...(field === undefined ? {} : { field }) },
    message,
    cause === undefined ? {} : { cause },
  );
}

/** Creates the error for a feature that the Docker Engine has and weft lacks. */
export function notAvailable(message: string): ManagerError {
  return new ManagerError({ code: 'NOT_AVAILABLE' }, message);
}

/** Creates the error for a request that the current cluster state does not allow. */
export function preconditionFailed(message: string): ManagerError {
  return new ManagerError({ code: 'PRECONDITION' }, message);
}

/** Creates the error for a node that was removed while its request was in progress. */
export function nodeRemoved(): ManagerError {
  return new ManagerError(
    { code: 'UNAUTHENTICATED' },
    'the node has been removed from the cluster',
  );
}

/** Creates the error for a task log that cannot be read at the moment. */
export function logUnavailable(reason: string, options?: ErrorOptions): ManagerError {
  return new ManagerError({ code: 'LOG_UNAVAILABLE' }, reason, options);
}

/** Creates the error for a task log that no node has. */
export function logAbsent(reason: string): ManagerError {
  return new ManagerError({ code: 'LOG_UNAVAILABLE', isAbsent: true }, reason);
}

/** Checks whether `error` only reports an unavailable task log. */
export function isLogUnavailable(error: unknown): error is ManagerError {
  return error instanceof ManagerError && error.detail.code === 'LOG_UNAVAILABLE';
}

/** Creates the error for a reference to a missing object, with Docker's message. */
export function notFound(kind: ObjectKind, reference: string): ManagerError {
  return new ManagerError({ code: 'NOT_FOUND', kind, reference }, `${kind} ${reference} not found`);
}

export function invalidLabel(label: string, reason: string): ManagerError {
  const field = `Labels[${JSON.stringify(label)}]`;
  return invalid(`Invalid ${field}: ${reason}`, field);
}
