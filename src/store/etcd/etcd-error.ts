/** Reasons for which etcd refuses a request, limited to the cases that callers distinguish. */
export type EtcdRefusal =
  /** The requested etcd revision has been compacted. */
  | 'COMPACTED'
  | 'LEASE_NOT_FOUND'
  | 'NO_KEY'
  /** The transaction has more operations than `--max-txn-ops`. */
  | 'TOO_MANY_OPS'
  /** The request is larger than `--max-request-bytes`. */
  | 'TOO_LARGE'
  /** The database has reached `--quota-backend-bytes`. */
  | 'NO_SPACE'
  | 'MEMBER_EXISTS'
  | 'MEMBER_NOT_FOUND'
  /** The etcd member to promote is already a voting member. */
  | 'NOT_A_LEARNER'
  /** The etcd learner to promote has not caught up with the leader yet. */
  | 'LEARNER_NOT_READY'
  /** etcd cannot add a learner until the existing learner is promoted or removed. */
  | 'TOO_MANY_LEARNERS'
  /** etcd refuses membership changes until enough members have been connected for 5 s. */
  | 'UNHEALTHY'
  /** The etcd user, password or client certificate is invalid or lacks permission. */
  | 'DENIED'
  | 'OTHER';

/** Messages of etcd (api/v3rpc/rpctypes/error.go) and its gRPC server. The first match wins. */
const REFUSALS: readonly (readonly [string, EtcdRefusal])[] = [
  ['required revision has been compacted', 'COMPACTED'],
  ['requested lease not found', 'LEASE_NOT_FOUND'],
  ['key is not provided', 'NO_KEY'],
  ['too many operations in txn request', 'TOO_MANY_OPS'],
  ['request is too large', 'TOO_LARGE'],
  ['received message larger than max', 'TOO_LARGE'],
  ['database space exceeded', 'NO_SPACE'],
  ['member ID already exist', 'MEMBER_EXISTS'],
  ['Peer URLs already exists', 'MEMBER_EXISTS'],
  ['member not found', 'MEMBER_NOT_FOUND'],
  ['promote a learner member which is in sync', 'LEARNER_NOT_READY'],
  ['can only promote a learner member', 'NOT_A_LEARNER'],
  ['too many learner members', 'TOO_MANY_LEARNERS'],
  ['not enough started members', 'UNHEALTHY'],
  ['unhealthy cluster', 'UNHEALTHY'],
  ['authentication failed', 'DENIED'],
  ['permission denied', 'DENIED'],
];

/** Codes of gRPC (statuscodes.md) after which a retry may succeed, later or on another member. */
const RETRYABLE_CODES: ReadonlySet<number> = new Set([
  1, // CANCELLED
  2, // UNKNOWN
  4, // DEADLINE_EXCEEDED
  8, // RESOURCE_EXHAUSTED
  10, // ABORTED
  13, // INTERNAL
  14, // UNAVAILABLE
]);
/** Messages of a member that is starting or cannot vote. Another member may succeed. */
const RETRYABLE_MESSAGES = ['not capable', 'not supported for learner', 'not leader'];
/** Error messages of etcd for an invalid or missing auth token. */
const TOKEN_MESSAGES = [
  'invalid auth token',
  'revision of auth store is old',
  'user name is empty',
];

export interface RpcFailure {
  readonly code: number;
  readonly details: string;
}

/** Error for a request that etcd refused. Match on `detail.code`, never on `message`. */
export class EtcdError extends Error {
  override readonly name = 'EtcdError';
  readonly detail: { readonly code: EtcdRefusal };

  constructor(code: EtcdRefusal, message: string, options?: ErrorOptions) {
    super(message, options);
    this.detail = { code };
  }
}

/** Returns the gRPC status in `error`. Rethrows `error` if it is not a gRPC error. */
export function asFailure(error: unknown): RpcFailure {
  const failure = error as Partial<RpcFailure>;
  if (typeof failure.code === 'number' && typeof failure.details === 'string') {
    return failure as RpcFailure;
  }
  throw error;
}

/** `pass` means retry later or on another member. `token` means retry with a new auth token. */
export function judgeFailure({ code, details }: RpcFailure): EtcdRefusal | 'pass' | 'token' {
  const has = (text: string): boolean => details.includes(text);
  if (TOKEN_MESSAGES.some(has)) return 'token';
  const refusal = REFUSALS.find(([text]) => has(text))?.[1];
  if (refusal !== undefined) return refusal;
  return RETRYABLE_CODES.has(code) || RETRYABLE_MESSAGES.some(has) ? 'pass' : 'OTHER';
}

/** Checks whether a failed call may have or get an effect. Unsent and refused ones have none. */
export function mayBeDone(failure: RpcFailure): boolean {
  const wasSent = !failure.details.startsWith('No connection established');
  return wasSent && judgeFailure(failure) === 'pass';
}

/** Returns a short reason for a failed call, such as `connect ECONNREFUSED 10.0.0.1:2379`. */
export function failureReason({ code, details }: RpcFailure): string {
  if (code === 4) return 'no answer in time';
  const cause = /Last error: (?:Error: )?(.*?)(?:\. Resolution note:.*)?$/s.exec(details)?.[1];
  return (cause ?? details).replace(/^etcdserver: /, '');
}
