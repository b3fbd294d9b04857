import { errorText } from '../../core/coded-error.ts';
import {
  formatHostPort,
  formatIp,
  isIpAddress,
  parseIp,
  splitHostPort,
} from '../../core/net/ip.ts';
import { advertisedAddressOf, findUnderlay, type Underlay } from '../../io/host-facts.ts';
import type { KernelTables } from '../../io/routing/kernel-tables.ts';
import { malformed, notAvailable } from '../../protocol/http/manager-error.ts';
import { LocalApiError } from './local-api-error.ts';
import type { InitRequest } from './swarm-requests.ts';
import { chooseUnderlay, specificHost, type UnderlayChoice } from './underlay-choice.ts';

/** Addresses of an init or join request, as `HOST[:PORT]`. HOST may be an interface. */
type RequestedAddresses = Pick<InitRequest, 'ListenAddr' | 'AdvertiseAddr' | 'DataPathAddr'>;

/** Default listen and advertise addresses, from the agent's command-line flags. */
export interface AddressDefaults {
  readonly advertiseAddress?: string;
  readonly listenAddress: { readonly host: string; readonly port: number };
}

export interface ChosenAddresses extends UnderlayChoice {
  /** `ADDRESS:PORT` on which the host accepts nodes while it is a manager. */
  readonly listenAddress: string;
}

/**
 * Chooses a host's addresses by Docker's rules (moby `daemon/cluster/listen_addr.go`).
 *
 * @throws {LocalApiError} if the requested addresses fit no interface of this host
 * @throws {ManagerError} MALFORMED for invalid syntax; NOT_AVAILABLE for a separate data path
 *   address or advertised port
 */
export async function chooseAddresses(
  tables: KernelTables,
  request: RequestedAddresses,
  defaults: AddressDefaults,
): Promise<ChosenAddresses> {
  const { ListenAddr, AdvertiseAddr, DataPathAddr } = request;
  const usual = defaults.listenAddress;
  const { host, port } = ListenAddr ? splitAddress(ListenAddr, 'ListenAddr', usual.port) : usual;
  const flags = {
    advertise: advertised(AdvertiseAddr, defaults, port),
    // Docker's CLI always sends a wildcard, which must not hide the agent's local address.
    listen: specificHost(host) ?? specificHost(usual.host),
    takesOnlyAddress: Boolean(AdvertiseAddr),
  };
  const command = 'JoinToken' in request ? 'weft join …' : 'weft init';
  const choice = await chooseUnderlay(tables, flags, command).catch(refuse);
  const { underlay } = choice;
  if (DataPathAddr) await requireSamePath(tables, DataPathAddr, underlay);
  const listenHost = await listenOn(tables, host, underlay).catch((error: Error) =>
    // The agent's flag may also be a host name.
    ListenAddr ? refuse(error) : host,
  );
  return { ...choice, listenAddress: formatHostPort(listenHost, port) };
}

async function listenOn(tables: KernelTables, host: string, underlay: Underlay): Promise<string> {
  if (underlay.outerAddress !== undefined && specificHost(host)) return underlay.address;
  if (isIpAddress(host)) return host;
  return (await findUnderlay(tables, host, `Cannot listen on ${JSON.stringify(host)}`)).address;
}

/** Accepts the advertised address, the local address and their interface as the data path's. */
async function requireSamePath(
  tables: KernelTables,
  wanted: string,
  underlay: Underlay,
): Promise<void> {
  const own = [advertisedAddressOf(underlay), underlay.address];
  const address = isIpAddress(wanted)
    ? formatIp(parseIp(wanted))
    : (await findUnderlay(tables, wanted).catch(refuse)).address;
  if (own.includes(address)) return;
  throw notAvailable(
    `DataPathAddr (--data-path-addr) ${wanted} is not the advertised address ${own[0]}: weft uses one address for both`,
  );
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

function refuse(cause: Error): never {
  throw new LocalApiError(400, cause.message, { cause });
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
