import { backoffMs } from '../../core/backoff.ts';
import type { Random } from '../../core/capabilities.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

/** Default lifetime of a node certificate (swarmkit `ca/certificates.go`). */
export const CERTIFICATE_LIFE_MS: number = 90 * 24 * HOUR_MS;
/** Minimum configurable lifetime of a node certificate (swarmkit `ca/certificates.go`). */
export const CERTIFICATE_LIFE_MIN_MS: number = HOUR_MS;
/** Minimum life left in an operator's root CA (swarmkit `manager/controlapi/ca_rotation.go`). */
export const ROOT_LIFE_MIN_MS: number = 365 * 24 * HOUR_MS;
/** Maximum time by which a certificate is backdated, for hosts whose clocks are behind. */
const BACKDATE_MS = 48 * HOUR_MS;
/** Minimum time by which a certificate is backdated (swarmkit `ca/certificates.go`). */
const BACKDATE_MIN_MS = HOUR_MS;
/**
 * Ratio of a certificate's lifetime to the time by which the certificate is backdated. A host whose
 * clock is behind by a tenth of the lifetime still renews its certificate before expiry.
 */
const LIFE_PER_BACKDATE = 10;

/**
 * Earliest and latest renewal time, as fractions of the certificate's lifetime. The rest is the time
 * for which a host can be switched off.
 */
const RENEWAL_FROM = 0.1;
const RENEWAL_TO = 0.2;
/** Fraction of the lifetime by which the agents of every release have renewed. */
const RENEWAL_DEADLINE = 0.8;
/** Minimum interval between renewals, even if the host's clock makes new certificates look old. */
export const RENEWAL_PAUSE_MS: number = 5 * MINUTE_MS;

/** Delay after the first failed renewal. Each further one doubles it (swarmkit `ca/renewer.go`). */
const RETRY_BASE_MS = 5_000;
const RETRY_MS_MAX = HOUR_MS;
/** Maximum delay after a failed renewal, as a fraction of the certificate's lifetime. */
const RETRY_SHARE_MAX = 0.05;

/** Validity period of a certificate, in milliseconds since the Unix epoch. */
export interface Validity {
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** Returns the lifetime for a cluster's setting. One below the minimum selects the default. */
export function certificateLifeMs(configuredMs: number = CERTIFICATE_LIFE_MS): number {
  return configuredMs >= CERTIFICATE_LIFE_MIN_MS ? configuredMs : CERTIFICATE_LIFE_MS;
}

/** Returns the backdated validity of a certificate that lives for `lifeMs` from `nowMs` on. */
export function validityFrom(nowMs: number, lifeMs: number): Validity {
  return {
    notBeforeMs: nowMs - boundedBackdateMs(lifeMs / LIFE_PER_BACKDATE),
    notAfterMs: nowMs + lifeMs,
  };
}

export function isValidAt({ notBeforeMs, notAfterMs }: Validity, epochMs: number): boolean {
  return notBeforeMs <= epochMs && epochMs < notAfterMs;
}

/**
 * Returns the time until a node renews its certificate: at a random 10 to 20 % of the lifetime,
 * which counts from issuance. The randomness keeps nodes that joined together from renewing
 * together. A certificate that is not valid yet is due, because a wrong clock may have dated it.
 */
export function renewalDelayMs(validity: Validity, random: Random, epochMs: number): number {
  if (!isValidAt(validity, epochMs)) return 0;
  const share = RENEWAL_FROM + (RENEWAL_TO - RENEWAL_FROM) * random.next();
  return Math.max(0, issuedAtMs(validity) + lifeMs(validity) * share - epochMs);
}

/** Returns the time from which the renewal of a certificate is overdue. */
export function latestRenewalAtMs(validity: Validity): number {
  return issuedAtMs(validity) + lifeMs(validity) * RENEWAL_DEADLINE;
}

/**
 * Returns the retry delay after `failures` consecutive failed renewals. The delay starts at 5 s and
 * doubles, up to one hour or 5 % of the certificate's lifetime. Jitter shortens the delay by up to
 * half.
 */
export function renewalRetryMs(failures: number, validity: Validity, random: Random): number {
  const longestMs = Math.min(RETRY_MS_MAX, RETRY_SHARE_MAX * lifeMs(validity));
  const waitMs = backoffMs([RETRY_BASE_MS, longestMs], failures);
  return Math.max(RETRY_BASE_MS / 2, waitMs * (1 - random.next() / 2));
}

/**
 * Derives a certificate's issuance time from its validity period, whose start is backdated. A
 * certificate valid for at most one hour comes from another issuer and counts as not backdated.
 */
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
