// Times of orders and of their repetition.

import type { AcmeFailure, CertificateRecord } from '../../../manager/state/acme-records.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { ACME_SETTINGS } from '../../../protocol/options/acme-settings.ts';
import { DEFAULT_ACME_DIRECTORY, PROXY_OPTIONS } from '../../../protocol/options/http-routes.ts';
import type { AcmeProblem, AcmeServer, NameSighting } from '../../../protocol/pki/acme.ts';
import type { SiteCertificate } from '../../../protocol/pki/site-certificate.ts';
import { httpProxyOf } from './proxy-lookup.ts';

const HOUR_MS = 3_600_000;
/** The delays are 30 s, 2.5 min, 12.5 min and 1 h, which leaves a user one validation that hour. */
const FIRST_RETRY_MS = 30_000;
const RETRY_FACTOR = 5;
/** Longest delay of one host, and of a whole account. */
const RETRY_MS_MAX = { host: 6 * HOUR_MS, account: HOUR_MS } as const;
/** Longest Retry-After that weft honors, which is the longest period of Let's Encrypt's limits. */
const RETRY_AFTER_MS_MAX = 7 * 24 * HOUR_MS;
/** Let's Encrypt's limit of failed validations per host, account and hour. */
const VALIDATIONS_PER_HOUR_MAX = 5;
/** First delay after a name has changed. The CA's resolver may still have had the old record. */
const RETRY_AFTER_CHANGE_MS = 120_000;
/**
 * Number of changes a day up to which one more ends the back-off, by the answer that follows it.
 * The addresses of a CDN change all the time, and must leave validations for the real move.
 */
const CHANGES_PER_DAY_MAX = { other: 1, none: 3, cluster: 5 } as const;

/** Time after which orders go on although some proxy lacks the thumbprint or a token. */
export const STRAGGLER_MS = 30_000;

export interface AcmeSettings extends AcmeServer {
  readonly email: string | undefined;
  readonly eabKid: string | undefined;
  /** Name of the secret with the HMAC key. */
  readonly eabSecret: string | undefined;
}

/** Returns undefined unless the leader is to order certificates. */
export function acmeSettingsOf(view: StateView): AcmeSettings | undefined {
  const labels = httpProxyOf(view)?.spec.Labels ?? {};
  const { proxy, directory, ca, email } = PROXY_OPTIONS;
  if (labels[proxy.label] !== 'acme') return undefined;
  return {
    directory: labels[directory.label] || DEFAULT_ACME_DIRECTORY,
    roots: labels[ca.label] || undefined,
    email: labels[email.label] || undefined,
    eabKid: labels[ACME_SETTINGS.AcmeEabKid.label] || undefined,
    eabSecret: labels[ACME_SETTINGS.AcmeEabSecret.label] || undefined,
  };
}

/** Returns a host's record, without the order and failure at another CA. */
export function certificateAt(view: StateView, host: string, directory: string): CertificateRecord {
  const record = view.find('certificates', host);
  if (record?.directory === directory) return record;
  return { id: host, directory, ...(record?.issued && { issued: record.issued }) };
}

/** Returns the time from which a host needs a new certificate. */
export function dueAtMs({ issued, directory }: CertificateRecord): number {
  return issued?.directory === directory ? issued.renewAtMs : 0;
}

/** Returns the end of two thirds of the lifetime, but no past time for a backdated certificate. */
export function renewalAtMs({ notBeforeMs, notAfterMs }: SiteCertificate, nowMs: number): number {
  return Math.round(Math.max((notBeforeMs + 2 * notAfterMs) / 3, (nowMs + notAfterMs) / 2));
}

/** Returns the time until which the record of a host without orders is of use. */
export function keptUntilMs({ issued, failure }: CertificateRecord): number {
  const counted = (failure?.validationsAtMs ?? []).map((atMs) => atMs + HOUR_MS);
  return Math.max(issued?.notAfterMs ?? 0, failure?.earliestAtMs ?? 0, ...counted);
}

/** Checks whether a problem would meet every host. A limit on names quotes them. */
export function affectsAccount(problem: AcmeProblem, host: string): boolean {
  const { type, detail, outcome, retryAfterMs } = problem;
  if (outcome === 'invalid' || type === 'slow') return false;
  if (['unreachable', 'untrusted', 'accountDoesNotExist'].includes(type)) return true;
  if (type !== 'rateLimited') return outcome === 'transient' && retryAfterMs !== undefined;
  // Every detail of Let's Encrypt has a link to its limits, whose address could pass for a name.
  const text = detail.replaceAll(/https:\S+/g, '');
  return !text.includes(host.split('.').slice(-2).join('.')) && !text.includes('exact set');
}

/** Ignores a failure whose delay is impossibly long, because a clock that was ahead has dated it. */
export function credibleFailure(
  failure: AcmeFailure | undefined,
  nowMs: number,
): AcmeFailure | undefined {
  return failure && failure.retryAtMs <= nowMs + RETRY_AFTER_MS_MAX + HOUR_MS ? failure : undefined;
}

export function nextFailure(
  stored: AcmeFailure | undefined,
  { type, detail, outcome, retryAfterMs }: AcmeProblem,
  holder: keyof typeof RETRY_MS_MAX,
  nowMs: number,
): AcmeFailure {
  const before = credibleFailure(stored, nowMs);
  // Orders that run together meet the same fault of the account.
  const isSameRound = before !== undefined && before.retryAtMs > nowMs;
  const count = (before?.count ?? 0) + Number(!isSameRound);
  const validationsAtMs = [...(before?.validationsAtMs ?? [])];
  if (outcome === 'invalid') validationsAtMs.push(nowMs);
  const limitMs = retryAfterMs ?? (type === 'rateLimited' ? HOUR_MS : 0);
  const earliestAtMs = Math.max(
    before?.earliestAtMs ?? 0,
    nowMs + Math.min(limitMs, RETRY_AFTER_MS_MAX),
    (validationsAtMs.at(-VALIDATIONS_PER_HOUR_MAX) ?? -HOUR_MS) + HOUR_MS,
  );
  const delayMs = Math.min(backOffMs(before, count, nowMs), RETRY_MS_MAX[holder]);
  return {
    ...before,
    type,
    detail,
    count,
    retryAtMs: Math.max(earliestAtMs, nowMs + delayMs),
    earliestAtMs,
    validationsAtMs: validationsAtMs.slice(-VALIDATIONS_PER_HOUR_MAX),
  };
}

/** Grows anew from the name's last change, and is longer while another server has the name. */
function backOffMs(before: AcmeFailure | undefined, count: number, nowMs: number): number {
  const sinceChangeMs = nowMs - (before?.changesAtMs?.at(-1) ?? Number.NEGATIVE_INFINITY);
  const delayMs = Math.min(
    FIRST_RETRY_MS * RETRY_FACTOR ** (count - 1),
    Math.max(RETRY_AFTER_CHANGE_MS, sinceChangeMs * (RETRY_FACTOR - 1)),
  );
  return before?.seen?.answer === 'other' ? delayMs * RETRY_FACTOR : delayMs;
}

/**
 * Returns the failure after a check of its name, unless it stays the same. Only a change ends the
 * back-off, because the CA may fail where the leader succeeds. New addresses count even without an
 * answer, because many hosts cannot reach their own public address.
 */
export function afterSighting(
  failure: AcmeFailure,
  seen: NameSighting,
  nowMs: number,
): AcmeFailure | undefined {
  const { seen: known, changesAtMs = [], count } = failure;
  const { addresses, answer } = seen;
  if (known === undefined) {
    // A first check that comes late may have missed the change.
    return { ...(answer === 'cluster' && count > 1 ? withoutBackOff(failure) : failure), seen };
  }
  const hasMoved = addresses.length > 0 && addresses.join() !== known.addresses.join();
  const hasArrived = answer === 'cluster' && known.answer !== 'cluster';
  const recent = changesAtMs.filter((atMs) => Math.abs(nowMs - atMs) < 24 * HOUR_MS);
  if ((hasMoved || hasArrived) && recent.length < CHANGES_PER_DAY_MAX[answer]) {
    return { ...withoutBackOff(failure), seen, changesAtMs: [...recent, nowMs] };
  }
  const hasLeft = answer !== 'cluster' && known.answer === 'cluster';
  return hasLeft ? { ...failure, seen: { ...known, answer } } : undefined;
}

function withoutBackOff(failure: AcmeFailure): AcmeFailure {
  return { ...failure, retryAtMs: failure.earliestAtMs };
}

/** Ends every back-off in the tables, as far as the CA's limits allow. */
export function retryOrders(
  draft: Draft,
  tables: readonly ('acme-accounts' | 'certificates')[] = ['acme-accounts', 'certificates'],
): void {
  for (const table of tables) {
    for (const record of [...draft.all(table)]) {
      const { failure } = record;
      if (failure === undefined || failure.retryAtMs === failure.earliestAtMs) continue;
      draft.save(table, { ...record, failure: withoutBackOff(failure) });
    }
  }
}

/** Makes a host's order due. Its certificate serves until the next one exists. */
export function renewNow(draft: Draft, host: string): void {
  const record = draft.find('certificates', host);
  if (record === undefined) return;
  const { issued, failure } = record;
  draft.save('certificates', {
    ...record,
    ...(issued && { issued: { ...issued, renewAtMs: 0 } }),
    ...(failure && { failure: withoutBackOff(failure) }),
  });
}
