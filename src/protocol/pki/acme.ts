// Contract of a client of ACME (RFC 8555). Each call is one short step, so the caller can store its
// progress, and another caller can go on.

export interface AcmeServer {
  readonly directory: string;
  /** Trusted roots in PEM. If absent, those of Node.js. */
  readonly roots: string | undefined;
}

/** Account at a CA. */
export interface AcmeSession extends AcmeServer {
  /** Private key in PEM. */
  readonly key: string;
  /** Absent until the account is registered. */
  readonly url?: string;
  /** External account, to which a registration binds the new one (section 7.3.4). */
  readonly binding?: { readonly kid: string; readonly hmacKey: string };
}

export interface AcmeOrder {
  readonly host: string;
  readonly url: string;
  /** Private key of the certificate, in PEM. */
  readonly key: string;
  /** True if an earlier step has asked for the validation. A CA may count each request. */
  readonly isAsked: boolean;
  /** True if the step is to return the challenge's token instead of asking for the validation. */
  readonly needsToken?: boolean;
}

/** The CA's advice on the renewal of a certificate (RFC 9773 section 4.2). */
export interface RenewalAdvice {
  readonly window: { readonly startMs: number; readonly endMs: number };
  /** Page that explains the window, as printable text. */
  readonly explanation?: string;
  readonly retryAfterMs?: number;
}

/** Result of a {@link NameCheck}. */
export interface NameSighting {
  /** Some of the name's addresses, in a fixed order. */
  readonly addresses: readonly string[];
  /** `cluster` if only proxies have answered, and `other` if any other server has. */
  readonly answer: 'cluster' | 'other' | 'none';
}

/** Asks a host name for a challenge, without a CA. It takes a few seconds at most, and never throws. */
export type NameCheck = (host: string, thumbprint: string) => Promise<NameSighting>;

/** Reason for a failed step. */
export interface AcmeProblem {
  /** End of the CA's error type (section 6.7), or one of weft's, such as `unreachable`. */
  readonly type: string;
  /** One line of printable text. */
  readonly detail: string;
  /** `invalid` if the order's validation has failed, and `refused` if a repetition would fail too. */
  readonly outcome: 'invalid' | 'refused' | 'transient';
  readonly retryAfterMs?: number;
}

export class AcmeError extends Error {
  override readonly name = 'AcmeError';
  readonly problem: AcmeProblem;

  constructor(problem: AcmeProblem, options?: ErrorOptions) {
    super(problem.detail, options);
    this.problem = problem;
  }
}

/** Every call has a timeout, and throws an {@link AcmeError}. */
export interface AcmeClient {
  /** Creates a P-256 key in PEM, with its thumbprint (RFC 7638). */
  newKey(): Promise<{ readonly key: string; readonly thumbprint: string }>;
  /** Creates the key's account or changes its contact. Returns the account's URL. */
  register(session: AcmeSession, email: string | undefined): Promise<string>;
  /** Returns the URL of a new order. `replaced` is the host's last certificate of this CA, in PEM. */
  order(session: AcmeSession, host: string, replaced?: string): Promise<string>;
  /** Returns the URL of an order that is not finalized, if the CA lists the account's orders. */
  findOrder(session: AcmeSession, host: string): Promise<string | undefined>;
  /** Takes an order's next step with HTTP-01. Returns the chain in PEM, or the CA's wish to wait. */
  advance(
    session: AcmeSession,
    order: AcmeOrder,
  ): Promise<{ readonly chain: string } | { readonly waitMs: number; readonly token?: string }>;
  /** Returns undefined if the CA gives no advice. Needs no account. */
  renewalAdvice(server: AcmeServer, pem: string): Promise<RenewalAdvice | undefined>;
}
