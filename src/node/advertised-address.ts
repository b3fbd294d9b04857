import type { Log } from '../core/capabilities.ts';
import { isSameFamily } from '../core/cidr.ts';
import { formatHostPort, isIpAddress, parseIp } from '../core/ip.ts';
import {
  findUnderlay,
  hostAddresses,
  replaceUnderlay,
  type Underlay,
  underlayWith,
} from '../io/host-facts.ts';
import type { IpCommand } from '../io/linux/ip-command.ts';
import { MANAGER_PORT, splitHostPort } from '../io/manager-client.ts';
import type { AddressChoice, Identity } from './files/identity.ts';
import { HOST_DEVICE } from './host-network/host-interface.ts';

/** Time that a lost address has to return before the node uses another one of the same interface. */
const RETURN_MS = 2_000;
/** Time that an interface has to get an address before the node uses another interface. */
const OTHER_DEVICE_MS = 15_000;
/** MTU of an interface that no agent has seen. */
const MTU_BYTES_DEFAULT = 1_500;

/** The address at which other nodes reach a member, and how it was chosen. */
export interface Advertised {
  readonly advertiseAddress: string;
  readonly addressChoice?: Partial<AddressChoice>;
}

/** An underlay, and what gave its address: see {@link AddressChoice}. */
export interface ChosenUnderlay extends Pick<AddressChoice, 'wanted' | 'flag'> {
  readonly underlay: Underlay;
}

/**
 * Finds the address of a member that starts. Another address takes the place of a lost one, unless a request or a flag
 * gave the address. A new `--advertise-addr` of the agent changes the address, too.
 *
 * @param flag - The agent's `--advertise-addr`.
 */
export async function findMemberUnderlay(
  ip: IpCommand,
  known: Advertised,
  flag: string | undefined,
  log: Log,
): Promise<ChosenUnderlay> {
  const { wanted, flag: before } = known.addressChoice ?? {};
  if (flag !== undefined && flag !== before) {
    try {
      const underlay = await findUnderlay(ip, flag);
      requireFamily(underlay.address, known.advertiseAddress);
      return { underlay, wanted: flag, flag };
    } catch (error) {
      log.error({ error: String(error) }, 'the node keeps the address that it has advertised');
    }
  }
  const isWithdrawn = flag === undefined && before !== undefined && wanted === before;
  const { wanted: _, flag: __, ...seen } = known.addressChoice ?? {};
  const given = {
    ...(wanted === undefined || isWithdrawn ? {} : { wanted }),
    ...(before === undefined || isWithdrawn ? {} : { flag: before }),
  };
  const { advertiseAddress } = known;
  const finder = new UnderlayFinder(ip, { advertiseAddress, addressChoice: { ...seen, ...given } });
  return { underlay: await finder.locate(RETURN_MS), ...given };
}

/** Finds the address of a member again after changes of the host's interfaces. */
export class UnderlayFinder {
  readonly #ip: IpCommand;
  readonly #advertised: Advertised;
  /** Addresses that the host had beside the advertised one. */
  #others: ReadonlySet<string> = new Set();

  constructor(ip: IpCommand, advertised: Advertised) {
    this.#ip = ip;
    this.#advertised = advertised;
  }

  /**
   * Finds the interface that has the address, or another address in its place.
   *
   * @param missingMs - Time since the host lost the address: it may return, so only an address that is new takes its
   *   place at once.
   * @returns an underlay that `isMissing` while there is nothing to use in place of the address
   */
  async locate(missingMs: number): Promise<Underlay> {
    const { advertiseAddress: address, addressChoice = {} } = this.#advertised;
    const { wanted, device = '', mtuBytes = MTU_BYTES_DEFAULT } = addressChoice;
    const present = await underlayWith(this.#ip, address);
    if (present !== undefined) {
      this.#others = await hostAddresses(this.#ip);
      return present;
    }
    const missing: Underlay = { device, address, mtuBytes, isMissing: true };
    if (wanted !== undefined && isIpAddress(wanted)) return missing;
    const replacement = await replaceUnderlay(this.#ip, {
      ...{ address, ignoredDevice: HOST_DEVICE },
      device: wanted ?? device,
      anyDevice: wanted === undefined && (device === '' || missingMs >= OTHER_DEVICE_MS),
      ignoredAddresses: missingMs < RETURN_MS ? this.#others : new Set(),
    });
    return replacement ?? missing;
  }
}

/**
 * Makes the identity of a node that starts, or goes on, at an address.
 *
 * @param nowMs - Milliseconds since the Unix epoch.
 */
export function identityAt(
  identity: Identity,
  { underlay, ...given }: ChosenUnderlay,
  nowMs: number,
): Identity {
  const { advertiseAddress, addressChoice: before, listenAddress } = identity;
  const { address, device, mtuBytes } = underlay;
  const hasMoved = address !== advertiseAddress;
  // A clock that was set back must not make this life look older than the last one.
  const generation = Math.max(nowMs, identity.generation + 1);
  const movedAtMs = hasMoved ? generation : before?.movedAtMs;
  const renewed = (text: string): string => {
    const { host, port } = splitHostPort(text, MANAGER_PORT);
    return host === advertiseAddress ? formatHostPort(address, port) : text;
  };
  return {
    ...identity,
    generation,
    advertiseAddress: address,
    addressChoice: {
      ...{ ...given, device, mtuBytes },
      ...(movedAtMs === undefined ? {} : { movedAtMs }),
    },
    listenAddress: renewed(listenAddress),
    managers: identity.managers.map(renewed),
  };
}

/** @throws {Error} if nodes at one address could not reach the other */
function requireFamily(address: string, before: string): void {
  if (isSameFamily(parseIp(address), parseIp(before))) return;
  const family = before.includes(':') ? 'an IPv6' : 'an IPv4';
  throw new Error(
    `Cannot advertise ${address}: expected ${family} address, as those of the cluster's other nodes`,
  );
}
