import { errorText } from '../../core/error-text.ts';
import { formatHostPort, isIpAddress } from '../../core/net/ip.ts';
import { findUnderlay, type Underlay } from '../../io/host-facts.ts';
import { splitHostPort } from '../../io/manager-client.ts';
import type { IpCommand } from '../../io/routing/ip-command.ts';
import { malformed, notAvailable } from '../../protocol/http/manager-error.ts';
import { LocalApiError } from './local-api-error.ts';
import type { InitRequest } from './swarm-requests.ts';

/** Addresses of an init or join request, as `HOST[:PORT]`. HOST may be an interface. */
type RequestedAddresses = Pick<InitRequest, 'ListenAddr' | 'AdvertiseAddr' | 'DataPathAddr'>;

/** Default listen and advertise addresses, from the agent's command-line flags. */
export interface AddressDefaults {
  readonly advertiseAddress?: string;
  readonly listenAddress: { readonly host: string; readonly port: number };
}

export interface ChosenAddresses {
  /** `ADDRESS:PORT` on which the host accepts nodes while it is a manager. */
  readonly listenAddress: string;
  /** Interface and address at which other nodes reach the host. */
  readonly underlay: Underlay;
  /** Address or interface that the operator chose with `--advertise-addr`, if any. */
  readonly wanted?: string;
}

/**
 * Chooses a host's addresses by Docker's rules (moby `daemon/cluster/listen_addr.go`).
 *
 * @throws {LocalApiError} if this host lacks the requested address or interface
 * @throws {ManagerError} MALFORMED for invalid syntax; NOT_AVAILABLE for a separate data path
 *   address or advertised port
 */
export async function chooseAddresses(
  ip: IpCommand,
  request: RequestedAddresses,
  defaults: AddressDefaults,
): Promise<ChosenAddresses> {
  const listen = await listenOn(ip, request.ListenAddr, defaults.listenAddress);
  const listenAddress = formatHostPort(listen.host, listen.port);
  const wanted = advertised(request.AdvertiseAddr, defaults, listen.port);
  const underlay = await underlayOf(ip, wanted);
  const { DataPathAddr } = request;
  if (DataPathAddr && (await underlayOf(ip, DataPathAddr)).address !== underlay.address) {
    throw notAvailable(
      `DataPathAddr (--data-path-addr) ${DataPathAddr} is not the advertised address ${underlay.address}: weft uses one address for both`,
    );
  }
  return { listenAddress, underlay, ...(wanted === undefined ? {} : { wanted }) };
}

async function listenOn(
  ip: IpCommand,
  wanted: string | undefined,
  usual: AddressDefaults['listenAddress'],
): Promise<AddressDefaults['listenAddress']> {
  if (!wanted) return usual;
  const { host, port } = splitAddress(wanted, 'ListenAddr', usual.port);
  return { host: isIpAddress(host) ? host : (await underlayOf(ip, host)).address, port };
}

/** Returns the address or interface to advertise, or undefined if the agent must choose one. */
function advertised(
  wanted: string | undefined,
  defaults: AddressDefaults,
  listenPort: number,
): string | undefined {
  if (!wanted) return defaults.advertiseAddress;
  const { host, port } = splitAddress(wanted, 'AdvertiseAddr', listenPort);
  if (port === listenPort) return host;
  throw notAvailable(
    `AdvertiseAddr (--advertise-addr) ${wanted} has another port than ListenAddr (--listen-addr), ${listenPort}: weft advertises the port that it listens on`,
  );
}

async function underlayOf(ip: IpCommand, wanted: string | undefined): Promise<Underlay> {
  return await findUnderlay(ip, wanted).catch((cause: Error) => {
    throw new LocalApiError(400, cause.message, { cause });
  });
}

function splitAddress(
  text: string,
  field: string,
  defaultPort: number,
): ReturnType<typeof splitHostPort> {
  try {
    return splitHostPort(text, defaultPort);
  } catch (error) {
    throw malformed(`Invalid ${field}: ${errorText(error)}`, field, error);
  }
}
