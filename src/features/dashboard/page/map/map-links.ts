// Turns accepted and refused traffic into the arrows of the service map.
import type { Edge, Party, Refusal } from '../../../../protocol/dashboard-types.ts';

/** Time for which a silent link keeps its place, so that periodic traffic does not move the map. */
const MEMORY_MS = 10 * 60_000;

/** Arrow between two parties. A pair has one for accepted and one for refused traffic. */
export interface Link {
  readonly id: string;
  readonly from: Party;
  readonly to: Party;
  readonly isRefused: boolean;
}

/** Link with its current traffic. */
export interface LiveLink extends Link {
  readonly edge?: Edge;
  /** Refusals of the pair. Those of enforced rules come first. */
  readonly refusals: readonly Refusal[];
}

/** Returns the id of a party. A container may have the name of a service. */
export function partyId({ kind, name }: Party): string {
  return `${kind} ${name}`;
}

function linkOf({ from, to }: Edge | Refusal, isRefused: boolean): Link {
  return { id: JSON.stringify([partyId(from), partyId(to), isRefused]), from, to, isRefused };
}

/** Lists the links of accepted traffic, and then those of refused traffic. */
export function liveLinks(edges: readonly Edge[], refusals: readonly Refusal[]): LiveLink[] {
  const sorted = refusals.toSorted((a, b) => Number(a.isTrial) - Number(b.isTrial));
  const groups = Map.groupBy(sorted, (refusal) => linkOf(refusal, true).id);
  return [
    ...edges.map((edge) => ({ ...linkOf(edge, false), edge, refusals: [] })),
    ...[...groups.values()].flatMap((group) =>
      group.slice(0, 1).map((first) => ({ ...linkOf(first, true), refusals: group })),
    ),
  ];
}

/** Returns a link that is never drawn, and gives a service without traffic a box. It sorts first. */
export function placeholderOf(name: string): Link {
  const party = { kind: 'service', name } as const;
  return { id: `!${name}`, from: party, to: party, isRefused: false };
}

/** Memory of recent links, which decides when the map needs a new layout. */
export class LinkMemory {
  /** Links of the current layout. The map is BOUNDED by {@link LinkMemory.update}. */
  readonly #known = new Map<string, { readonly link: Link; readonly seenAtMs: number }>();
  #links: readonly Link[] = [];

  /**
   * Records the current links, and returns the links that need a place. Returns the same array
   * until a link is new or expires. Silent links never outnumber the current ones by much.
   */
  update(current: readonly Link[], nowMs: number): readonly Link[] {
    let isChanged = current.some(({ id }) => !this.#known.has(id));
    for (const { id, from, to, isRefused } of current) {
      this.#known.set(id, { link: { id, from, to, isRefused }, seenAtMs: nowMs });
    }
    const silent = [...this.#known.values()].filter(({ seenAtMs }) => seenAtMs !== nowMs);
    if (
      silent.length > current.length + 20 ||
      silent.some(({ seenAtMs }) => nowMs - seenAtMs > MEMORY_MS)
    ) {
      for (const { link } of silent) this.#known.delete(link.id);
      isChanged = true;
    }
    if (isChanged) this.#links = [...this.#known.values()].map(({ link }) => link);
    return this.#links;
  }
}
