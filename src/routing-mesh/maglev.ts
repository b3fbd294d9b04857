import { hashString } from './flow-hash.ts';

/**
 * Number of slots in a Maglev table. It is prime, so every `skip` visits every slot (Maglev, NSDI
 * 2016, section 3.4).
 * 16,381 is Cilium's default (`maglev.tableSize`). The paper recommends 100 slots per backend,
 * which allows 160 replicas per service. A table of 16-bit indexes takes 32 KiB.
 */
export const MAGLEV_SLOTS = 16_381;

/** Value of every Maglev table slot when all backends have weight 0. */
export const MAGLEV_NONE = 0xffff;

export interface MaglevBackend {
  /** Backend ID: unique within the Maglev table, and the same on every node. */
  readonly id: string;
  /** Relative share of the table, finite and non-negative. 0 means no new flows. */
  readonly weight: number;
}

/** Seeds of the paper's hash functions h1 and h2. All nodes must use the same seeds. */
const OFFSET_SEED = 0;
const SKIP_SEED = 0x9e37_79b9;

/** Position of one backend in its permutation of the slots, while the table is built. */
interface Walk {
  readonly index: number;
  readonly skip: number;
  /** Slots that the backend may claim per round: its weight divided by the highest weight. */
  readonly share: number;
  slot: number;
  /** Accumulated credit. Claiming a slot costs 1. */
  credit: number;
}

/** Table that its first lookup builds, because most nodes never send a flow to most services. */
export class MaglevTable {
  readonly #backends: readonly MaglevBackend[];
  #slots: Uint16Array | undefined;

  /** @param backends - Backends sorted by `id`; see {@link buildMaglevTable}. */
  constructor(backends: readonly MaglevBackend[]) {
    this.#backends = backends;
  }

  /** Checks whether `backends` would produce this same Maglev table. */
  isFor(backends: readonly MaglevBackend[]): boolean {
    const own = this.#backends;
    return (
      own.length === backends.length &&
      own.every(({ id, weight }, at) => id === backends[at]?.id && weight === backends[at].weight)
    );
  }

  /** Returns the backend's index for a flow's 32-bit hash. Only the first call allocates. */
  lookUp(hash: number): number {
    if (this.#slots === undefined) {
      this.#slots = new Uint16Array(MAGLEV_SLOTS);
      buildMaglevTable(this.#backends, this.#slots);
    }
    return this.#slots[(hash >>> 0) % MAGLEV_SLOTS] ?? 0;
  }
}

/**
 * Fills a Maglev table with backends in proportion to their weights. Removing a backend changes few
 * slots of the other backends.
 * Backends take turns claiming the next free slot of their permutation. A backend with less weight
 * skips rounds until its credit reaches 1, as in Envoy and Cilium.
 *
 * @param backends - At most 65,535 backends, sorted by `id` so that all nodes build the same table.
 * @param table - Array of {@link MAGLEV_SLOTS} entries, overwritten with indexes into `backends`.
 */
export function buildMaglevTable(backends: readonly MaglevBackend[], table: Uint16Array): void {
  table.fill(MAGLEV_NONE);
  const heaviest = backends.reduce((most, backend) => Math.max(most, backend.weight), 0);
  if (heaviest === 0) return;
  const walks: Walk[] = [];
  for (const [index, backend] of backends.entries()) {
    if (backend.weight === 0) continue;
    walks.push({
      index,
      skip: (hashString(backend.id, SKIP_SEED) % (MAGLEV_SLOTS - 1)) + 1,
      share: backend.weight / heaviest,
      slot: hashString(backend.id, OFFSET_SEED) % MAGLEV_SLOTS,
      credit: 0,
    });
  }
  let free = MAGLEV_SLOTS;
  while (free > 0) {
    for (const walk of walks) {
      walk.credit += walk.share;
      if (walk.credit < 1) continue;
      walk.credit -= 1;
      // This loop dominates the cost: a backend skips about ten occupied slots per free slot.
      const { skip } = walk;
      let { slot } = walk;
      while (table[slot] !== MAGLEV_NONE) {
        slot += skip;
        if (slot >= MAGLEV_SLOTS) slot -= MAGLEV_SLOTS;
      }
      walk.slot = slot;
      table[slot] = walk.index;
      free -= 1;
      if (free === 0) return;
    }
  }
}
