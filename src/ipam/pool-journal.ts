// A pool is one stored document, so its write costs as much as it has addresses. A large pool is
// therefore written only once per JOURNAL_MAX changes, which wait in a small journal. The pool's
// document always lists at least the addresses in use, so a manager that ignores the journal never
// allocates one twice.

import { type Ipv4, parseIpv4 } from '../core/net/address.ts';
import {
  type AddressAllocation,
  type AddressPair,
  type AddressRequest,
  allocateAddress,
  isReleasable,
  type PoolState,
  type PoolUsage,
  pairOf,
  RECENTLY_RELEASED_MAX,
  releaseHolder,
  releaseWhere,
  usage,
} from './pool.ts';

/** Number of allocations from which a pool gets a journal. */
export const JOURNALED_POOL_MIN = 512;
/** Maximum number of claims, and of releases, in a journal. */
export const JOURNAL_MAX = 128;
/** Holder of the addresses that a pool has set aside for its journal. No object has this ID. */
const SET_ASIDE = '(reserved)';

/** Changes that the pool's document lacks. BOUNDED by {@link JOURNAL_MAX}. An alias, to fit `Json`. */
export type PoolJournal = {
  /** Addresses that are set aside and still unused, in the order of their use. */
  readonly spare: readonly Ipv4[];
  /** Holders of the other addresses that are set aside. */
  readonly claimed: readonly AddressAllocation[];
  readonly released: readonly AddressAllocation[];
};

export interface JournaledPool {
  readonly pool: PoolState;
  readonly journal?: PoolJournal | undefined;
}

const EMPTY: PoolJournal = { spare: [], claimed: [], released: [] };

/** Allocates an address, and throws, like {@link allocateAddress}. */
export function claimIn(
  stored: JournaledPool,
  request: AddressRequest,
): { readonly stored: JournaledPool; readonly addresses: AddressPair } {
  const isAny = request.address === undefined && request.address6 === undefined;
  const mayWait = isAny && request.kind !== 'node';
  const { pool, journal = EMPTY } = mayWait ? withSpares(stored) : { pool: settled(stored) };
  const [address, ...spare] = journal.spare;
  if (address === undefined) {
    const { pool: next, ...addresses } = allocateAddress(pool, request);
    return { stored: { pool: next }, addresses };
  }
  const claimed = [...journal.claimed, [address, request.kind, request.holder] as const];
  const addresses = pairOf(pool, address);
  return { stored: { pool, journal: { ...journal, spare, claimed } }, addresses };
}

/** Releases all addresses of a holder. */
export function releaseIn(stored: JournaledPool, holder: string): JournaledPool {
  const { pool, journal = EMPTY } = stored;
  const own = [pool.allocations, journal.claimed]
    .flatMap((allocations) => allocations.filter((allocation) => allocation[2] === holder))
    .filter(isReleasable)
    .filter(([address]) => !journal.released.some(([other]) => other === address));
  if (own.length === 0) return stored;
  const released = [...journal.released, ...own];
  const mayWait =
    pool.allocations.length >= JOURNALED_POOL_MIN &&
    released.length <= JOURNAL_MAX &&
    own.every(([, kind]) => kind !== 'node');
  return mayWait
    ? { pool, journal: { ...journal, released } }
    : { pool: releaseHolder(settled(stored), holder) };
}

/** Returns the pool with the changes of its journal, and without spare addresses. */
export function settled({ pool, journal }: JournaledPool): PoolState {
  if (journal === undefined) return pool;
  const claimed = new Map(journal.claimed.map((allocation) => [allocation[0], allocation]));
  const spare = new Set(journal.spare);
  const allocations = pool.allocations
    .filter(([address]) => !spare.has(address))
    .map((allocation) => claimed.get(allocation[0]) ?? allocation);
  const released = new Map(journal.released.map(([address, , holder]) => [address, holder]));
  return releaseWhere({ ...pool, allocations }, (one) => released.get(one[0]) === one[2]);
}

/** Cache of the usage of each immutable pool, which every scrape of the metrics reads. */
const USAGES = new WeakMap<PoolState, readonly [PoolJournal | undefined, PoolUsage]>();

export function usageOf(stored: JournaledPool): PoolUsage {
  const [journal, known] = USAGES.get(stored.pool) ?? [];
  if (known !== undefined && journal === stored.journal) return known;
  const result = usage(settled(stored));
  USAGES.set(stored.pool, [stored.journal, result]);
  return result;
}

/** Sets addresses aside if there are none, unless the pool is small or almost full. */
function withSpares(stored: JournaledPool): JournaledPool {
  if (stored.journal?.spare[0] !== undefined) return stored;
  let pool = settled(stored);
  if (pool.allocations.length < JOURNALED_POOL_MIN) return { pool };
  const { capacity, used } = usage(pool);
  if (capacity - used < JOURNAL_MAX + RECENTLY_RELEASED_MAX) return { pool };
  const spare: Ipv4[] = [];
  while (spare.length < JOURNAL_MAX) {
    const next = allocateAddress(pool, { kind: 'task', holder: SET_ASIDE });
    spare.push(parseIpv4(next.address));
    pool = next.pool;
  }
  return { pool, journal: { ...EMPTY, spare } };
}
