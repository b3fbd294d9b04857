// Arranges the service map from callers on the left to callees on the right. All lengths are
// pixels at the page's default font size.
import { type EdgeLabel, Graph, type GraphLabel, layout, type NodeLabel } from '@dagrejs/dagre';
import type { Party } from '../../core/dashboard-types.ts';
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
  readonly label: Point;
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
/** Mean width of a letter in a party's name. */
const LETTER_WIDTH = 7;
const SPACING = {
  detailed: { nodesep: 14, edgesep: 4, ranksep: 28, marginx: 20, marginy: 12 },
  compact: { nodesep: 5, edgesep: 1, ranksep: 26, marginx: 16, marginy: 8 },
};

function boxSize({ name }: Party, density: Density): Size {
  const text = name.length * LETTER_WIDTH;
  return density === 'detailed'
    ? { width: Math.max(84, Math.min(text + 26, 170)), height: 42 }
    : { width: Math.min(text + 52, 160), height: 21 };
}

function labelSize({ isRefused }: Link, density: Density): Size {
  if (density === 'detailed') return { width: isRefused ? 108 : 84, height: 32 };
  return isRefused ? { width: 12, height: 14 } : { width: 1, height: 1 };
}

function arrange(links: readonly Link[], density: Density): MapLayout {
  const graph = new Graph<GraphLabel, NodeLabel, EdgeLabel>({ multigraph: true });
  graph.setGraph({ rankdir: 'LR', ...SPACING[density] });
  const parties = new Map(
    links.flatMap(({ from, to }) => [from, to]).map((one) => [partyId(one), one]),
  );
  // Dagre sees only numbers, because users' names could collide with its own keys.
  const keys = new Map([...parties.keys()].map((id, index) => [id, `p${index}`]));
  const keyOf = (party: Party): string => keys.get(partyId(party)) ?? '';
  for (const party of parties.values()) graph.setNode(keyOf(party), { ...boxSize(party, density) });
  const edges = links
    .map((link, index) => ({ link, v: keyOf(link.from), w: keyOf(link.to), name: `l${index}` }))
    .filter(({ v, w }) => v !== w);
  for (const { link, ...edge } of edges) {
    // A refused link has little weight, so that its appearance moves few parties.
    graph.setEdge(edge, {
      ...labelSize(link, density),
      labelpos: 'c',
      weight: link.isRefused ? 1 : 8,
    });
  }
  layout(graph);
  const boxes = [...parties].map(([id, party]): [string, Box] => {
    const { x = 0, y = 0, width, height } = graph.node(keyOf(party));
    return [id, { party, x, y, width, height }];
  });
  const courses = edges.map(({ link, ...edge }): [string, Course] => {
    const { points = [], x = 0, y = 0 } = graph.edge(edge);
    return [link.id, { bends: points.slice(1, -1), label: { x, y } }];
  });
  const { width = 0, height = 0 } = graph.graph();
  return { density, width, height, boxes: new Map(boxes), courses: new Map(courses) };
}

/** Returns the possible layouts, the most detailed first. The order of `links` has no effect. */
export function layOutMap(links: readonly Link[]): MapLayout[] {
  const sorted = links.toSorted((a, b) => +a.isRefused - +b.isRefused || (a.id < b.id ? -1 : 1));
  const compact = arrange(sorted, 'compact');
  return links.length > DETAILED_LINKS_MAX ? [compact] : [arrange(sorted, 'detailed'), compact];
}
