import type { Random } from '../core/capabilities.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

/** How long a node's certificate is good for, unless the cluster wishes otherwise (swarmkit `ca/certificates.go`). */
export const CERTIFICATE_LIFE_MS: number = 90 * 24 * HOUR_MS;
/** The shortest life that may be wished for (swarmkit `ca/certificates.go`). */
export const CERTIFICATE_LIFE_MIN_MS: number = HOUR_MS;
/** A root that is given is good for so long yet (swarmkit `manager/controlapi/ca_rotation.go`). */
export const ROOT_LIFE_MIN_MS: number = 365 * 24 * HOUR_MS;
/** Maximum time by which a certificate is dated back, for hosts whose clocks are behind. */
export const BACKDATE_MS: number = 48 * HOUR_MS;
/** Minimum of that time (swarmkit `ca/certificates.go`). */
const BACKDATE_MIN_MS = HOUR_MS;
/**
 * Ratio of a certificate's life to that time. A host whose clock is behind renews late, and accepts expired certificates
 * for as long. With a tenth of the life, the renewal still comes before the end.
 */
const LIFE_PER_BACKDATE = 10;

/** Renewal comes after this share of a certificate's life at the earliest, and after that at the latest. */
const RENEWAL_FROM = 0.5;
const RENEWAL_TO = 0.8;
/** Two renewals are so far apart at least, also on a host whose clock makes each certificate look old. */
const RENEWAL_PAUSE_MS = 5 * MINUTE_MS;

/** After the first failure; each further one doubles it (swarmkit `ca/renewer.go`). */
const RETRY_BASE_MS = 5_000;
const RETRY_MS_MAX = HOUR_MS;
/** A retry waits no longer than this share of the certificate's life. */
const RETRY_SHARE_MAX = 0.05;

/** From when to when a certificate counts, in milliseconds since the Unix epoch. */
export interface Validity {
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** The life of certificates in a cluster that wishes for `wishMs`: a wish that is too short means the default. */
export function certificateLifeMs(wishMs: number = CERTIFICATE_LIFE_MS): number {
  return wishMs >= CERTIFICATE_LIFE_MIN_MS ? wishMs : CERTIFICATE_LIFE_MS;
}

/**
 * The validity of a certificate that is issued at `nowMs`.
 *
 * @param lifeMs - How long it is good for from now on.
 */
export function validityFrom(nowMs: number, lifeMs: number): Validity {
  return {
    notBeforeMs: nowMs - boundedBackdateMs(lifeMs / LIFE_PER_BACKDATE),
    notAfterMs: nowMs + lifeMs,
  };
}

/**
 * When a node asks for its next certificate: after 50 to 80 % of the life of the one that it has, at random, so
 * that nodes which joined together do not renew together. A life starts when the certificate was issued, some
 * time after it begins to count: swarmkit starts from there instead, and renews one of an hour's life at once.
 *
 * @param askedAtMs - When the node asked for the certificate that it has, if this process did: the next one is
 *   due 5 minutes later at the earliest.
 * @returns milliseconds since the Unix epoch; in the past if it is due
 */
export function renewalAtMs(
  validity: Validity,
  random: Random,
  askedAtMs: number = -Infinity,
): number {
  const share = RENEWAL_FROM + (RENEWAL_TO - RENEWAL_FROM) * random.next();
  const atMs = issuedAtMs(validity) + lifeMs(validity) * share;
  return Math.max(atMs, askedAtMs + RENEWAL_PAUSE_MS);
}

/**
 * How long to wait after `failures` attempts in a row to get a new certificate: 5 s, 10 s, 20 s and so on, up to an
 * hour or 5 % of the certificate's life, less up to half of it at random.
 */
export function renewalRetryMs(failures: number, validity: Validity, random: Random): number {
  const longestMs = Math.min(RETRY_MS_MAX, RETRY_SHARE_MAX * lifeMs(validity));
  const waitMs = Math.min(RETRY_BASE_MS * 2 ** (failures - 1), longestMs);
  return Math.max(RETRY_BASE_MS / 2, waitMs * (1 - random.next() / 2));
}

/** When a certificate was issued; one that others have made with a shorter life was not dated back. */
function issuedAtMs({ notBeforeMs, notAfterMs }: Validity): number {
  const spanMs = notAfterMs - notBeforeMs;
  if (spanMs <= BACKDATE_MIN_MS) return notBeforeMs;
  return notBeforeMs + boundedBackdateMs(spanMs / (LIFE_PER_BACKDATE + 1));
}

function boundedBackdateMs(ms: number): number {
  return Math.min(BACKDATE_MS, Math.max(BACKDATE_MIN_MS, Math.round(ms)));
}

function lifeMs(validity: Validity): number {
  return validity.notAfterMs - issuedAtMs(validity);
}
