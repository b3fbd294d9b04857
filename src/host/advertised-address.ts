import type { Log } from '../core/capabilities.ts';
import { errorText, operationFailed } from '../core/coded-error.ts';
import { isSameFamily } from '../core/net/cidr.ts';
import { formatHostPort, isIpAddress, isLoopback, parseIp, splitHostPort } from '../core/net/ip.ts';
import type { Scope } from '../core/scope.ts';
import {
  advertisedAddressOf,
  hostAddresses,
  replaceUnderlay,
  type Underlay,
  underlayWith,
} from '../io/host-facts.ts';
import { AddressEvents } from '../io/routing/address-events.ts';
import type { KernelTables } from '../io/routing/kernel-tables.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import type { AddressDefaults } from '../node/common/swarm-addresses.ts';
import { type AddressFlags, chooseUnderlay, specificHost } from '../node/common/underlay-choice.ts';
import { type AddressChoice, type Identity, sourceAddressOf } from '../node/files/identity.ts';
import { HOST_DEVICE } from '../node/host-network/host-interface.ts';
import { MANAGER_PORT } from '../protocol/manager-port.ts';

/** Delay before a lost advertised address yields to another existing one of its interface. */
const RETURN_MS = 2_000;
/** Delay before a lost advertised address yields to one of another interface. */
const OTHER_DEVICE_MS = 15_000;
/** Default MTU of the underlay interface, used if the node's identity file records no MTU. */
const MTU_BYTES_DEFAULT = 1_500;

/** Delay between a kernel notification and the check, which then covers a burst of changes. */
const CHECK_DELAY_MS = 500;
/** Interval between searches while the host lacks its advertised address. */
const SEARCH_INTERVAL_MS = 1_000;

export interface Advertised extends Pick<Identity, 'advertiseAddress' | 'localAddress'> {
  readonly addressChoice?: Partial<AddressChoice>;
}

/** Underlay, with the flags that selected it. See {@link AddressChoice}. */
export interface ChosenUnderlay extends Pick<AddressChoice, 'wanted' | 'flag' | 'listenFlag'> {
  readonly underlay: Underlay;
}

export interface MoveChecks {
  /** Checks whether another node advertises an address. */
  readonly isTaken: (address: string) => Promise<boolean>;
  /** Called if the node keeps its addresses although the flags name others. */
  readonly onRefused: (reason: string) => void;
}

export interface AddressWatchDeps {
  readonly scope: Scope;
  readonly underlay: Underlay;
  /** Finds the address or a replacement. `missingMs` is the time since the loss. */
  readonly locate: (missingMs: number) => Promise<Underlay>;
  /** Called when the host loses its advertised address, and when that address returns. */
  readonly onMissing: (isMissing: boolean) => void;
  /** Called once, after the watch has ended, when the node must restart elsewhere. */
  readonly onMoved: (underlay: Underlay) => void;
}

/** Returns the agent's address flags as {@link AddressChoice} records them. */
export function flagsOf(options: AddressDefaults): Pick<AddressChoice, 'flag' | 'listenFlag'> {
  const { advertiseAddress: flag } = options;
  const listenFlag = specificHost(options.listenAddress.host);
  return { ...(flag && { flag }), ...(listenFlag && { listenFlag }) };
}

/**
 * Finds a node's underlay at startup. Picks new addresses if the agent's flags have changed, or if
 * the host has lost an automatically chosen address.
 */
export async function findMemberUnderlay(
  tables: KernelTables,
  known: Advertised,
  flags: Pick<AddressChoice, 'flag' | 'listenFlag'>,
  { isTaken, onRefused }: MoveChecks,
): Promise<ChosenUnderlay> {
  const { wanted, flag, listenFlag, ...seen } = known.addressChoice ?? {};
  const changed = changedFlags(known, flags);
  if (changed !== undefined) {
    try {
      const choice = await chooseUnderlay(tables, changed, 'weft agent');
      requireFamily(choice.underlay.address, known.advertiseAddress);
      requireReachable(choice.underlay.address, known.advertiseAddress);
      const { outerAddress } = choice.underlay;
      const isNew = outerAddress !== undefined && outerAddress !== known.advertiseAddress;
      if (isNew && (await isTaken(outerAddress))) {
        throw operationFailed(
          `Cannot advertise ${outerAddress}: another node that is not down advertises it, expected a separate address for each node behind NAT`,
        );
      }
      return { ...choice, ...flags };
    } catch (error) {
      onRefused(`${errorText(error)}. The node keeps its addresses until the agent's next start`);
    }
  } else if (flags.flag !== undefined && !isInUse(flags.flag, known)) {
    const own = known.advertiseAddress;
    onRefused(
      `Cannot advertise ${flags.flag}: "weft init" or "weft join" has chosen ${own} instead. Restart the agent with --advertise-addr ${own}; a later change of that setting moves the node`,
    );
  }
  const isWithdrawn = flags.flag === undefined && flag !== undefined && wanted === flag;
  const given = {
    ...(wanted === undefined || isWithdrawn ? {} : { wanted }),
    ...(flag === undefined || isWithdrawn ? {} : { flag }),
    ...(listenFlag === undefined ? {} : { listenFlag }),
  };
  const finder = new UnderlayFinder(tables, { ...known, addressChoice: { ...seen, ...given } });
  return { underlay: await finder.locate(RETURN_MS), ...given };
}

/** Checks whether `--advertise-addr` names the node's advertised address, or its interface. */
function isInUse(flag: string, { advertiseAddress, addressChoice }: Advertised): boolean {
  if (isIpAddress(flag)) return parseIp(flag) === parseIp(advertiseAddress);
  return flag === addressChoice?.wanted || flag === addressChoice?.device;
}

/**
 * Returns the addresses to choose by, if a flag that affects them has changed. Behind NAT, the
 * present addresses stand in for a flag that is unchanged or absent.
 */
function changedFlags(
  { advertiseAddress, localAddress, addressChoice: before = {} }: Advertised,
  { flag, listenFlag }: Pick<AddressChoice, 'flag' | 'listenFlag'>,
): AddressFlags | undefined {
  const hasNewFlag = flag !== undefined && flag !== before.flag;
  const hasNewListenFlag = listenFlag !== before.listenFlag;
  if (localAddress === undefined) {
    const mayBeTranslated = hasNewListenFlag && flag === advertiseAddress;
    return hasNewFlag || mayBeTranslated ? { advertise: flag, listen: listenFlag } : undefined;
  }
  if (!hasNewFlag && !hasNewListenFlag) return undefined;
  return {
    advertise: hasNewFlag ? flag : advertiseAddress,
    listen: (hasNewListenFlag ? listenFlag : undefined) ?? before.wanted,
  };
}

/** Finds the node's source address on the host's interfaces, or a replacement. */
export class UnderlayFinder {
  readonly #tables: KernelTables;
  readonly #advertised: Advertised;
  /** All IP addresses of the host at the last check that still found the source address. */
  #others: ReadonlySet<string> = new Set();

  constructor(tables: KernelTables, advertised: Advertised) {
    this.#tables = tables;
    this.#advertised = advertised;
  }

  /**
   * Finds the address or a replacement, and sets `isMissing` without one. Shortly after the loss,
   * `missingMs` ago, only a newly added address may replace it.
   */
  async locate(missingMs: number): Promise<Underlay> {
    const { advertiseAddress: outerAddress, localAddress } = this.#advertised;
    return { ...(await this.#search(missingMs)), ...(localAddress && { outerAddress }) };
  }

  async #search(missingMs: number): Promise<Underlay> {
    const address = sourceAddressOf(this.#advertised);
    const { addressChoice = {} } = this.#advertised;
    const { wanted, device = '', mtuBytes = MTU_BYTES_DEFAULT } = addressChoice;
    const present = await underlayWith(this.#tables, address);
    if (present !== undefined) {
      this.#others = await hostAddresses(this.#tables);
      return present;
    }
    const missing: Underlay = { device, address, mtuBytes, isMissing: true };
    if (wanted !== undefined && isIpAddress(wanted)) return missing;
    const replacement = await replaceUnderlay(this.#tables, {
      address,
      ignoredDevice: HOST_DEVICE,
      device: wanted ?? device,
      anyDevice: wanted === undefined && (device === '' || missingMs >= OTHER_DEVICE_MS),
      ignoredAddresses: missingMs < RETURN_MS ? this.#others : new Set(),
    });
    return replacement ?? missing;
  }
}

/** Returns the addresses of a node on an underlay, as its identity has them. */
export function addressesAt({
  address,
  outerAddress,
}: Underlay): Pick<Identity, 'advertiseAddress' | 'localAddress'> {
  if (outerAddress === undefined) return { advertiseAddress: address };
  return { advertiseAddress: outerAddress, localAddress: address };
}

/** Returns the identity with another underlay and a higher generation. `nowMs` is epoch time. */
export function identityAt(
  identity: Identity,
  { underlay, ...given }: ChosenUnderlay,
  nowMs: number,
): Identity {
  const { localAddress: _, ...kept } = identity;
  const { address, outerAddress, device, mtuBytes } = underlay;
  const hasMoved = advertisedAddressOf(underlay) !== identity.advertiseAddress;
  // Peers detect a restart by a higher generation, even if the clock was set back.
  const generation = Math.max(nowMs, identity.generation + 1);
  const movedAtMs = hasMoved ? generation : identity.addressChoice?.movedAtMs;
  const renewed = (text: string): string => {
    const { host, port } = splitHostPort(text, MANAGER_PORT);
    return host === sourceAddressOf(identity) ? formatHostPort(address, port) : text;
  };
  const { host, port } = splitHostPort(identity.listenAddress, MANAGER_PORT);
  const listensLocally = outerAddress !== undefined && specificHost(host) !== undefined;
  return {
    ...kept,
    ...addressesAt(underlay),
    generation,
    addressChoice: {
      ...given,
      device,
      mtuBytes,
      ...(movedAtMs === undefined ? {} : { movedAtMs }),
    },
    listenAddress: listensLocally ? formatHostPort(address, port) : renewed(identity.listenAddress),
    managers: identity.managers.map(renewed),
  };
}

/** Throws for another IP family, in which the other nodes could not reach this node. */
function requireFamily(address: string, before: string): void {
  if (isSameFamily(parseIp(address), parseIp(before))) return;
  const family = before.includes(':') ? 'an IPv6' : 'an IPv4';
  throw operationFailed(
    `Cannot advertise ${address}: expected ${family} address, as those of the cluster's other nodes`,
  );
}

/** Throws for a move to a loopback address, which the other nodes could not reach. */
function requireReachable(address: string, before: string): void {
  if (!isLoopback(parseIp(address)) || isLoopback(parseIp(before))) return;
  throw operationFailed(
    `Cannot advertise ${address}: expected an address that other hosts can reach`,
  );
}

/** Watcher that detects when this host loses or changes its source address. */
export class AddressWatch {
  readonly #deps: AddressWatchDeps;
  readonly #events: AddressEvents | undefined;
  readonly #scope: Scope;
  #missingSinceMs: number | undefined;
  /** Earliest time of the next periodic search. Undefined before the first. */
  #searchAtMs: number | undefined;

  constructor(deps: AddressWatchDeps) {
    this.#deps = deps;
    this.#scope = deps.scope.child();
    this.#events = openEvents(deps.scope.log);
    this.#scope.defer(() => this.#events?.close());
    if (deps.underlay.isMissing === true) this.#missingSinceMs = SYSTEM_CLOCK.nowMs();
    const checks = this.#scope.loop('advertised address', async () => {
      await this.#check();
      if (this.#scope.isClosed) return;
      const again = (): void => checks.wake(CHECK_DELAY_MS);
      // While the host has the address, only a notification of the kernel causes a check.
      if (this.#events === undefined || this.#missingSinceMs !== undefined) again();
      else this.#events.wait(again);
    });
    checks.wake(CHECK_DELAY_MS);
  }

  close(): void {
    void this.#scope.close();
  }

  /** Searches if the kernel reported a change, or a periodic search is due. Never rejects. */
  async #check(): Promise<void> {
    const nowMs = SYSTEM_CLOCK.nowMs();
    const hasChanged = this.#events?.takeChange() === true;
    const needsSearch = this.#missingSinceMs !== undefined || this.#events === undefined;
    const isDue = needsSearch && nowMs >= (this.#searchAtMs ?? 0);
    if (!hasChanged && !isDue && this.#searchAtMs !== undefined) return;
    this.#searchAtMs = nowMs + SEARCH_INTERVAL_MS;
    try {
      const missingMs = this.#missingSinceMs === undefined ? 0 : nowMs - this.#missingSinceMs;
      const found = await this.#deps.locate(missingMs);
      if (!this.#scope.isClosed) this.#handle(found);
    } catch (error) {
      this.#scope.log.warn({ error: String(error) }, 'cannot read the addresses of this host');
    }
  }

  #handle(found: Underlay): void {
    const { underlay, onMissing, onMoved } = this.#deps;
    const { log } = this.#scope;
    const { address } = underlay;
    const wasMissing = this.#missingSinceMs !== undefined;
    if (found.isMissing === true) {
      if (wasMissing) return;
      this.#missingSinceMs = SYSTEM_CLOCK.nowMs();
      log.warn({ address }, 'this host has lost the address that it advertises');
      onMissing(true);
    } else if (found.address !== address || underlay.isMissing === true) {
      log.warn(
        { before: address, address: found.address },
        'restarting the node at another address',
      );
      this.close();
      onMoved(found);
    } else if (wasMissing) {
      this.#missingSinceMs = undefined;
      log.info({ address }, 'this host has its address again');
      onMissing(false);
    }
  }
}

/** Returns undefined after a failure, and the caller then polls the addresses. */
function openEvents(log: Log): AddressEvents | undefined {
  try {
    return new AddressEvents();
  } catch (error) {
    log.warn({ error: String(error) }, 'the kernel does not report changes of addresses');
    return undefined;
  }
}
