import { HttpError, UNAUTHORIZED } from '../../io/http-client.ts';
import { MANAGER_PORT, ManagerClient, splitHostPort } from '../../io/manager-client.ts';
import { remoteAuthority } from '../../io/pki/remote-authority.ts';
import type { TlsIdentity } from '../../io/pki/tls-identity.ts';
import type { JoinRequest, JoinResponse } from '../../manager/protocol/session-protocol.ts';
import { invalid } from '../../manager/spec/manager-error.ts';
import { LocalApiError } from '../common/local-api-error.ts';
import { clockFault } from './clock-offset.ts';

/**
 * Asks one manager after the other to let this host in, once it has proven to be of the cluster that the token
 * is for. A refusal is final; silence is not.
 *
 * @param managers - `HOST[:PORT]`.
 * @param digest - Of the cluster's root certificate, from the token.
 * @param before - What this host has proven itself with until now, if it has been a node.
 * @throws {ManagerError} INVALID if the token is refused; {LocalApiError} with the last reason otherwise
 */
export async function requestJoin(
  managers: readonly string[],
  digest: Uint8Array,
  request: JoinRequest,
  before?: TlsIdentity,
): Promise<JoinResponse> {
  let last: Error | undefined;
  for (const manager of managers) {
    try {
      const trust = await remoteAuthority(splitHostPort(manager, MANAGER_PORT), digest);
      return await new ManagerClient(manager, () => ({ ...before, trust })).join(request);
    } catch (error) {
      const message = error instanceof Error ? error.message : String(error);
      last = new Error((await clockFault(error, manager)) ?? message, { cause: error });
      if (!(error instanceof HttpError) || error.detail.code !== 'STATUS') continue;
      if (error.detail.status === UNAUTHORIZED) throw invalid(error.message, 'JoinToken', error);
      break;
    }
  }
  throw new LocalApiError(400, last?.message ?? 'No manager was given', { cause: last });
}
