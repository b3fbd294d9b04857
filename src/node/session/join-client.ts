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

/**
 * Joins through each manager in turn, after verifying the manager's CA against the join token. An
 * HTTP error response is final. An unreachable manager is skipped.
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
  let last: Error | undefined;
  for (const manager of managers) {
    let client: ManagerClient | undefined;
    try {
      const trust = await remoteAuthority(splitHostPort(manager, MANAGER_PORT), digest);
      client = new ManagerClient(manager, () => ({ ...before, trust }));
      return await join(client);
    } catch (error) {
      if (client !== undefined && !(error instanceof HttpError)) throw error;
      const message = errorText(error);
      last = new Error((await clockFault(error, manager)) ?? message, { cause: error });
      if (!(error instanceof HttpError) || error.detail.code !== 'STATUS') continue;
      if (error.detail.status === UNAUTHORIZED) throw invalid(error.message, 'JoinToken', error);
      break;
    }
  }
  throw new LocalApiError(400, last?.message ?? 'No manager was given', { cause: last });
}
