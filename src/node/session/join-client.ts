import { setTimeout as delay } from 'node:timers/promises';
import { type Backoff, backoffMs } from '../../core/backoff.ts';
import { errorText } from '../../core/coded-error.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import { HttpError, UNAUTHORIZED } from '../../io/http/http-client.ts';
import { remoteAuthority } from '../../io/pki/remote-authority.ts';
import type { TlsIdentity } from '../../io/pki/tls-identity.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import { LocalApiError } from '../common/local-api-error.ts';
import { clockFault } from './clock-offset.ts';
import { ManagerClient } from './manager-client.ts';

/** System errors of a connection that a manager has closed, because it had too many handshakes. */
const CROWDED_CODES = ['ECONNRESET', 'EPIPE'];
/** Maximum number of attempts at such managers, and the pauses, which add up to about 35 s. */
const ROUNDS_MAX = 10;
const ROUND_BACKOFF: Backoff = [500, 8_000];

/**
 * Joins through each manager in turn, after verifying the manager's CA against the join token. An
 * HTTP error response is final. An unreachable manager is skipped, and a crowded one is tried
 * again later.
 *
 * @param managers - Addresses as `HOST[:PORT]`.
 * @param digest - Digest of the cluster's root certificate, from the join token.
 * @param join - Sends the requests. Any error but an `HttpError` passes through.
 * @param before - Previous certificate of this host, if the host is already a node.
 * @throws {ManagerError} INVALID if the token is refused
 * @throws {LocalApiError} with the last reason for any other failure
 */
export async function requestJoin<Joined>(
  managers: readonly string[],
  digest: Uint8Array,
  join: (client: ManagerClient) => Promise<Joined>,
  before?: TlsIdentity,
): Promise<Joined> {
  const waiting = managers.map((manager) => ({ manager, round: 1 }));
  let trust: string | undefined;
  let last: Error | undefined;
  // The list grows during the loop, BOUNDED by ROUNDS_MAX for each manager.
  for (const { manager, round } of waiting) {
    if (round > 1) await delay(backoffMs(ROUND_BACKOFF, round - 1) * (0.5 + Math.random() / 2));
    let client: ManagerClient | undefined;
    try {
      if (round === 1) trust = undefined; // A manager of another cluster gets a clear error.
      trust ??= await remoteAuthority(splitHostPort(manager, MANAGER_PORT), digest);
      const caller = { ...before, trust };
      client = new ManagerClient(manager, () => caller);
      return await join(client);
    } catch (error) {
      if (client !== undefined && !(error instanceof HttpError)) throw error;
      const message = errorText(error);
      last = new Error((await clockFault(error, manager)) ?? message, { cause: error });
      if (isCrowded(error, trust !== undefined) && round < ROUNDS_MAX)
        waiting.push({ manager, round: round + 1 });
      if (!(error instanceof HttpError) || error.detail.code !== 'STATUS') continue;
      if (error.detail.status === UNAUTHORIZED) throw invalid(error.message, 'JoinToken', error);
      break;
    }
  }
  throw new LocalApiError(400, last?.message ?? 'No manager was given', { cause: last });
}

/** @param hasAnswered - True if the manager has shown its root, so that a lost SYN means a full queue. */
function isCrowded(error: unknown, hasAnswered: boolean): boolean {
  if (!(error instanceof HttpError) || error.detail.code !== 'UNREACHABLE') return false;
  const { systemCode } = error.detail;
  return CROWDED_CODES.includes(systemCode) || (hasAnswered && systemCode === 'ETIMEDOUT');
}
