// Failures of lego, which it reports only as text.

import { AcmeError, type AcmeProblem } from '../../../protocol/pki/acme.ts';

const DETAIL_CHARS_MAX = 600;
const MESSAGE_START = /^\d{4}\/\d\d\/\d\d \d\d:\d\d:\d\d /m;
const PREAMBLE = /^Could not obtain certificates: (?:error: one or more domains had a problem: )?/;
/** Problem document, as lego's `acme/errors.go` prints it. */
const CA_PROBLEM = /acme: error: (?<status>\d+) .*?:: urn:\S+:(?<type>\w{1,64}) :: (?<detail>.*)/;
/** Sign that the CA has refused a request. Any other problem is that of a validation. */
const REQUEST = /\b(?:GET|HEAD|POST) (?::: )?https:|\] retry: /;
/** End of a rate limit in the words of Let's Encrypt. lego does not print Retry-After. */
const RETRY_AFTER = /retry after (\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d) UTC/;

/** Returns the error of a job that could not run lego to its end. */
export function jobError(reason: string, options?: ErrorOptions): AcmeError {
  return new AcmeError(problem('dnsJob', reason, 'refused'), options);
}

/** Returns the error of a lego that has failed without a word of the CA. */
export function providerError(reason: string): AcmeError {
  return new AcmeError(problem('dnsProvider', reason, 'refused'));
}

/** Returns the error for the log of a lego that has obtained nothing. */
export function legoError(log: string, nowMs: number): AcmeError {
  const message = lastMessage(log);
  const { status, type, detail = '' } = CA_PROBLEM.exec(message)?.groups ?? {};
  if (type === undefined) return providerError(message);
  if (type === 'rateLimited' || Number(status) >= 500) {
    const retryAfterMs = Date.parse(`${RETRY_AFTER.exec(detail)?.slice(1).join('T')}Z`) - nowMs;
    const wait = retryAfterMs > 0 && { retryAfterMs };
    return new AcmeError({ ...problem(type, detail, 'transient'), ...wait });
  }
  return new AcmeError(problem(type, detail, REQUEST.test(message) ? 'refused' : 'invalid'));
}

/** Returns the last message of a log as one line. Earlier ones have errors that lego has overcome. */
export function lastMessage(log: string): string {
  return oneLine(log.split(MESSAGE_START).at(-1) ?? '').replace(PREAMBLE, '');
}

function problem(type: string, text: string, outcome: AcmeProblem['outcome']): AcmeProblem {
  return { type, detail: oneLine(text).slice(0, DETAIL_CHARS_MAX) || 'no details', outcome };
}

function oneLine(text: string): string {
  return text.replaceAll(/[\p{C}\s]+/gu, ' ').trim();
}
