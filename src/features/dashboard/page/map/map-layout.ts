// Arranges the service map from callers on the left to callees on the right. All lengths are
// pixels at the page's default font size.
import { type EdgeLabel, Graph, type GraphLabel, layout, type NodeLabel } from '@dagrejs/dagre';
import type { Party } from '../../../../protocol/dashboard-types.ts';
import { type Link, partyId } from './map-links.ts';

export interface Point {
  readonly x: number;
  readonly y: number;
}

export interface Size {
  readonly width: number;
  readonly height: number;
}

/** Place of a party. The point is the center. */
export interface Box extends Point, Size {
  readonly party: Party;
}

/** Course of a link, without its ends. */
export interface Course {
  readonly bends: readonly Point[];
  /** Center of the room for a label, through which the link runs level. Absent if compact. */
  readonly label?: Point;
  /** Height of the link in each column and gap from left to right, for the next layout. */
  readonly levels: readonly number[];
}

/** Level of detail. Only a `detailed` map has room for the figures of every link. */
export type Density = 'detailed' | 'compact';

/** Places of all parties and links, by their ids. A link from a party to itself has no course. */
export interface MapLayout extends Size {
  readonly density: Density;
  readonly boxes: ReadonlyMap<string, Box>;
  readonly courses: ReadonlyMap<string, Course>;
}

/** Maximum number of links for which a detailed layout can fit on a screen. */
const DETAILED_LINKS_MAX = 60;
/** Maximum share of new links with which a map keeps its order. More need a fresh start. */
const NEW_SHARE_MAX = 0.35;
/** Mean width of a letter in a party's name. */
const LETTER_WIDTH = 7.6;
/** Room for a label: one line above its link, and one below. */
export const LABEL: Size = { width: 66, height: 34 };
const SPACING = {
  detailed: { nodesep: 14, edgesep: 6, ranksep: 60, marginx: 20, marginy: 12 },
  compact: { nodesep: 4, edgesep: 1, ranksep: 54, marginx: 16, marginy: 6 },
};

function boxSize({ kind, name }: Party, density: Density): Size {
  const text = name.length * LETTER_WIDTH;
  return density === 'detailed'
    ? { width: Math.max(96, Math.min(text * 1.05 + 20, 170)), height: 42 }
    : { width: Math.min(text + (kind === 'outside' ? 16 : 58), 146), height: 21 };
}

type Dagre = Graph<GraphLabel, NodeLabel, EdgeLabel>;

/** Link as an edge of dagre, which sees only numbers. Users' names could collide with its keys. */
interface Wire {
  readonly link: Link;
  readonly v: string;
  readonly w: string;
  readonly name: string;
}

/** Returns the ends of a link from left to right. A link against the map's direction moves none. */
function endsOf({ from, to }: Link, previous?: MapLayout): readonly [Party, Party] {
  const [start, end] = [from, to].map((party) => previous?.boxes.get(partyId(party)));
  return start && end && start.x > end.x ? [to, from] : [from, to];
}

/**
 * Orders each column as in the `previous` layout. Dagre's own order can turn the whole map upside
 * down for one new link.
 *
 * @param graph - Dagre's working graph, in which a chain of nodes stands for each edge.
 */
function keepOrder(graph: Dagre, wires: readonly Wire[], previous: MapLayout): void {
  const heights = new Map<string, number>();
  for (const { link, v, w } of wires) {
    const [left, right] = endsOf(link, previous).map((party) => previous.boxes.get(partyId(party)));
    if (left !== undefined) heights.set(v, left.y);
    if (right !== undefined) heights.set(w, right.y);
  }
  // A new party goes beside a party that it talks to.
  for (const { v, w } of wires) {
    const y = heights.get(v) ?? heights.get(w) ?? previous.height;
    for (const key of [v, w]) if (!heights.has(key)) heights.set(key, y + 1);
  }
  const wireOf = new Map(wires.map((wire) => [wire.name, wire]));
  const heightOf = (key: string): number => {
    const { rank = 0, edgeObj } = graph.node(key);
    // Dagre renames an edge that it reverses, and keeps the name in the edge's label.
    const wire = wireOf.get(graph.node(key).edgeLabel?.forwardName ?? edgeObj?.name ?? '');
    if (wire === undefined) return heights.get(key) ?? previous.height;
    const [first = 0, last = 0] = [graph.node(wire.v).rank, graph.node(wire.w).rank];
    const [start = 0, end = 0] = [heights.get(wire.v), heights.get(wire.w)];
    const known = previous.courses.get(wire.link.id)?.levels ?? [];
    if (known.length === Math.abs(last - first) - 1)
      return known[rank - Math.min(first, last) - 1] ?? 0;
    return start + ((end - start) * (rank - first)) / (last - first);
  };
  for (const keys of Map.groupBy(graph.nodes(), (key: string) => graph.node(key).rank).values()) {
    keys.sort((a, b) => heightOf(a) - heightOf(b));
    for (const [order, key] of keys.entries()) graph.node(key).order = order;
  }
}

/**
 * Leads a link level through each column of boxes or labels, at the height that dagre has kept
 * free for it. Links then cross only in the gaps, and nothing covers them.
 */
function pastColumns(
  points: readonly Point[],
  widths: ReadonlyMap<number, number>,
  direction: number,
): Point[] {
  return points.flatMap(({ x, y }) => {
    const half = (direction * (widths.get(x) ?? 0)) / 2;
    return half === 0 ? [] : [x - half, x + half].map((side) => ({ x: side, y }));
  });
}

function arrange(links: readonly Link[], density: Density, previous?: MapLayout): MapLayout {
  const graph: Dagre = new Graph({ multigraph: true });
  graph.setGraph({ rankdir: 'LR', ...SPACING[density] });
  const parties = new Map(
    links.flatMap(({ from, to }) => [from, to]).map((one) => [partyId(one), one]),
  );
  const keys = new Map([...parties.keys()].map((id, index) => [id, `p${index}`]));
  const keyOf = (party: Party): string => keys.get(partyId(party)) ?? '';
  for (const party of parties.values()) graph.setNode(keyOf(party), { ...boxSize(party, density) });
  const wires = links
    .map((link, index) => {
      const [left, right] = endsOf(link, previous);
      return { link, v: keyOf(left), w: keyOf(right), name: `l${index}` };
    })
    .filter(({ v, w }) => v !== w);
  for (const { link, ...edge } of wires) {
    // A refused link has little weight, so that its appearance moves few parties.
    const weight = link.isRefused ? 1 : 8;
    graph.setEdge(edge, {
      ...(density === 'detailed' ? LABEL : { width: 1, height: 1 }),
      labelpos: 'c',
      weight,
    });
  }
  layout(
    graph,
    previous ? { customOrder: (inner: Dagre) => keepOrder(inner, wires, previous) } : {},
  );
  // All boxes of a column get one width, so that no arrow passes behind a wider neighbor.
  const widths = new Map<number, number>();
  for (const { x = 0, width } of graph.nodes().map((key: string) => graph.node(key))) {
    widths.set(x, Math.max(width, widths.get(x) ?? 0));
  }
  const boxes = [...parties].map(([id, party]): [string, Box] => {
    const { x = 0, y = 0, height } = graph.node(keyOf(party));
    return [id, { party, x, y, width: widths.get(x) ?? 0, height }];
  });
  for (const { link: _, ...edge } of density === 'detailed' ? wires : []) {
    const { x = 0 } = graph.edge(edge);
    widths.set(x, Math.max(LABEL.width, widths.get(x) ?? 0));
  }
  const courses = wires.map(({ link, ...edge }): [string, Course] => {
    const { points = [], x = 0, y = 0 } = graph.edge(edge);
    const inner: Point[] = points.slice(1, -1);
    if (edge.v !== keyOf(link.from)) inner.reverse();
    const levels = inner.toSorted((a, b) => a.x - b.x).map((point) => point.y);
    const [start = 0, end = 0] = [link.from, link.to].map((party) => graph.node(keyOf(party)).x);
    const bends = pastColumns(inner, widths, Math.sign(end - start));
    return [link.id, { levels, bends, ...(density === 'detailed' && { label: { x, y } }) }];
  });
  const { width = 0, height = 0 } = graph.graph();
  return { density, width, height, boxes: new Map(boxes), courses: new Map(courses) };
}

function isFamiliar({ courses }: MapLayout, links: readonly Link[]): boolean {
  const added = links.filter(({ id, from, to }) => !courses.has(id) && from.name !== to.name);
  return added.length <= links.length * NEW_SHARE_MAX;
}

/**
 * Returns the possible layouts, the most detailed first. The order of `links` has no effect. The
 * parties of `previous` keep their order.
 */
export function layOutMap(
  links: readonly Link[],
  previous: readonly MapLayout[] = [],
): MapLayout[] {
  const sorted = links.toSorted((a, b) => +a.isRefused - +b.isRefused || (a.id < b.id ? -1 : 1));
  const densities: Density[] =
    links.length > DETAILED_LINKS_MAX ? ['compact'] : ['detailed', 'compact'];
  return densities.map((density) =>
    arrange(
      sorted,
      density,
      previous.find((one) => one.density === density && isFamiliar(one, links)),
    ),
  );
}
