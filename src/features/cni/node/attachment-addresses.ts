import { isUnspecified } from '../../../core/net/cidr.ts';
import { isIpv6, parseIp } from '../../../core/net/ip.ts';
import { HttpError } from '../../../io/http/http-client.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import { type AddressLeases, ATTACHED } from '../../../node/session/address-leases.ts';
import { isRefusal } from '../../../node/session/manager-requests.ts';
import type { NetworkLookups } from '../../../node/session/network-lookups.ts';
import { type LeasedAddress, LeaseError } from '../../../protocol/leased-address.ts';
import type { AttachRequest } from '../../../protocol/messages/attachment-messages.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { containerNameOf } from './attachment-record.ts';

export interface NetworkSources {
  readonly known: Pick<AssignmentCache, 'networks'>;
  readonly networkLookups: Pick<NetworkLookups, 'request'>;
}

/**
 * Finds a network that accepts containers. Asks a manager for an unknown one, which may be new.
 *
 * @throws {LocalApiError} 404 if it does not exist, 400 if it accepts no containers, or 503
 */
export async function attachableNetwork(
  { known, networkLookups }: NetworkSources,
  name: string,
): Promise<NetworkAssignment> {
  const what = `Cannot attach to network ${name}`;
  const find = () => known.networks.find((one) => one.name === name && one.removed !== true);
  let cause: unknown;
  if (find() === undefined) cause = await networkLookups.request({ name }).catch((error) => error);
  const network = find();
  if (network?.attachable === true && !network.ingress) return network;
  const advice = 'expected a network from "weft network create --attachable"';
  if (network !== undefined) {
    throw new LocalApiError(400, `${what}: it is not manually attachable, ${advice}`);
  }
  if (cause instanceof HttpError && isRefusal(cause)) {
    const isMissing = cause.detail.code === 'STATUS' && cause.detail.status === 404;
    if (!isMissing) throw new LocalApiError(400, cause.message, { cause });
    throw new LocalApiError(404, `${what}: it does not exist, ${advice}`, { cause });
  }
  const reason = cause instanceof Error ? `: ${cause.message}` : '';
  throw new LocalApiError(503, `${what}: this node does not know it yet${reason}`, { cause });
}

/** @throws {LocalApiError} 400 if the request needs IPv6, 409 if the manager refuses, or 503 */
export async function leaseAddresses(
  leases: Pick<AddressLeases, 'take' | 'name'>,
  request: AttachRequest,
  network: NetworkAssignment,
  hasIpv6: boolean,
): Promise<LeasedAddress> {
  const { addresses = [], portMappings = [] } = request;
  const address = addresses.find((text) => !isIpv6(parseIp(text)));
  const address6 = addresses.find((text) => isIpv6(parseIp(text)));
  const hostIp6 = portMappings
    .flatMap(({ hostIp }) => (hostIp === undefined ? [] : [parseIp(hostIp)]))
    .find((ip) => isIpv6(ip) && !isUnspecified(ip));
  if (!hasIpv6 && (address6 ?? hostIp6) !== undefined) {
    const reason = `network ${network.name} has no IPv6 on this node, expected an IPv4 address`;
    throw new LocalApiError(400, `Cannot use ${address6 ?? hostIp6}: ${reason}`);
  }
  try {
    const certain = { ...(address && { address }), ...(address6 && { address6 }) };
    const lease = await leases.take(network, certain, { purpose: ATTACHED });
    leases.name(network.id, lease.address, containerNameOf(request));
    const leased6 = hasIpv6 ? lease.address6 : undefined;
    return { address: lease.address, ...(leased6 && { address6: leased6 }) };
  } catch (error) {
    if (!(error instanceof LeaseError)) throw error;
    throw leaseRefusal(error);
  }
}

/** Converts a failed lease to an API error. The failure has a cause if no manager responded. */
function leaseRefusal(cause: LeaseError): LocalApiError {
  if (cause.cause === undefined) return new LocalApiError(409, cause.message, { cause });
  return new LocalApiError(503, `Cannot lease an address: ${cause.message}`, { cause });
}
