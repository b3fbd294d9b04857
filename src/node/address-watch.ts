import type { Log } from '../core/capabilities.ts';
import type { Underlay } from '../io/host-facts.ts';
import { AddressEvents } from '../io/linux/address-events.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';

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
