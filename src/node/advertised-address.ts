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
import { AddressEvents } from '../io/linux/address-events.ts';
import type { IpCommand } from '../io/linux/ip-command.ts';
import { MANAGER_PORT, splitHostPort } from '../io/manager-client.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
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
      address,
      ignoredDevice: HOST_DEVICE,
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
      ...given,
      device,
      mtuBytes,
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

/** Interval from a message of the kernel to the look at the addresses. One look covers a burst of changes. */
const LOOK_INTERVAL_MS = 500;
/** Interval between two searches for an address while the advertised one is missing. */
const SEARCH_INTERVAL_MS = 1_000;

/** Functions and facts that an {@link AddressWatch} needs. */
export interface AddressWatchDeps {
  readonly log: Log;
  /** The address at the start of the watch. */
  readonly underlay: Underlay;
  /** Finds the address, or another one in its place, once the address has been missing for some time. */
  readonly locate: (missingMs: number) => Promise<Underlay>;
  /** Called when the host loses the address and when the address returns. */
  readonly onMissing: (isMissing: boolean) => void;
  /** Called once, when the node must start anew by another underlay. The watch has ended then. */
  readonly onMoved: (underlay: Underlay) => void;
}

/** Watches the address at which other nodes reach this one. */
export class AddressWatch {
  readonly #deps: AddressWatchDeps;
  readonly #events: AddressEvents | undefined;
  readonly #timer: NodeJS.Timeout;
  #missingSinceMs: number | undefined;
  /** Undefined before the first search. */
  #searchAtMs: number | undefined;
  #isClosed = false;

  constructor(deps: AddressWatchDeps) {
    this.#deps = deps;
    this.#events = openEvents(deps.log);
    if (deps.underlay.isMissing === true) this.#missingSinceMs = SYSTEM_CLOCK.nowMs();
    this.#timer = setTimeout(
      () => void this.#look().then(() => this.#plan()),
      LOOK_INTERVAL_MS,
    ).unref();
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#events?.close();
  }

  /** Plans the next look. While the host has the address, only a message of the kernel causes a look. */
  #plan(): void {
    if (this.#isClosed) return;
    if (this.#events === undefined || this.#missingSinceMs !== undefined) this.#timer.refresh();
    else this.#events.wait(() => this.#timer.refresh());
  }

  /** Never rejects. */
  async #look(): Promise<void> {
    const nowMs = SYSTEM_CLOCK.nowMs();
    const hasChanged = this.#events?.take() === true;
    const needsSearch = this.#missingSinceMs !== undefined || this.#events === undefined;
    const isDue = needsSearch && nowMs >= (this.#searchAtMs ?? 0);
    if (!hasChanged && !isDue && this.#searchAtMs !== undefined) return;
    this.#searchAtMs = nowMs + SEARCH_INTERVAL_MS;
    try {
      const missingMs = this.#missingSinceMs === undefined ? 0 : nowMs - this.#missingSinceMs;
      const found = await this.#deps.locate(missingMs);
      if (!this.#isClosed) this.#judge(found);
    } catch (error) {
      this.#deps.log.warn({ error: String(error) }, 'cannot read the addresses of this host');
    }
  }

  #judge(found: Underlay): void {
    const { underlay, log, onMissing, onMoved } = this.#deps;
    const { address } = underlay;
    const wasMissing = this.#missingSinceMs !== undefined;
    if (found.isMissing === true) {
      if (wasMissing) return;
      this.#missingSinceMs = SYSTEM_CLOCK.nowMs();
      log.warn({ address }, 'this host has lost the address that other nodes reach it by');
      onMissing(true);
    } else if (found.address !== address || underlay.isMissing === true) {
      log.warn({ before: address, address: found.address }, 'the node goes on at another address');
      this.close();
      onMoved(found);
    } else if (wasMissing) {
      this.#missingSinceMs = undefined;
      log.info({ address }, 'this host has its address again');
      onMissing(false);
    }
  }
}

/** Without the kernel's messages the watch searches at every look. */
function openEvents(log: Log): AddressEvents | undefined {
  try {
    return AddressEvents.open();
  } catch (error) {
    log.warn({ error: String(error) }, 'the kernel does not report changes of addresses');
    return undefined;
  }
}
