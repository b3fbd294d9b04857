// Fits a layout into a panel, and computes the curves of its links.
import type { Box, MapLayout, Point, Size } from './map-layout.ts';
import { type Link, partyId } from './map-links.ts';

/** Minimum zoom, at which text is still readable. A larger map scrolls. */
const ZOOM_MIN = 0.85;
const ZOOM_MAX = 1.2;
/** Maximum factors by which a small map spreads further, without larger boxes and text. */
const SPREAD_MAX = { x: 1.5, y: 3 };
/** Length of an arrow's head. */
const HEAD = 6;

/** Layout that fills a panel when it is drawn at `zoom`. */
export interface FittedMap extends MapLayout {
  readonly zoom: number;
}

export interface Curve {
  /** SVG paths of the line and of the arrow's head. */
  readonly line: string;
  readonly head: string;
  readonly label?: Point | undefined;
}

const clamp = (value: number, min: number, max: number): number =>
  Math.max(min, Math.min(value, max));

/** Selects the most detailed layout that fits into `room`, and spreads the layout. */
export function fitMap(layouts: readonly MapLayout[], room: Size): FittedMap | undefined {
  const zoomOf = ({ width, height }: Size) => Math.min(room.width / width, room.height / height);
  const layout = layouts.find((one) => zoomOf(one) >= ZOOM_MIN) ?? layouts.at(-1);
  if (layout === undefined) return undefined;
  const zoom = clamp(zoomOf(layout), ZOOM_MIN, ZOOM_MAX);
  const x = clamp(room.width / zoom / layout.width, 1, SPREAD_MAX.x);
  const y = clamp(room.height / zoom / layout.height, 1, SPREAD_MAX.y);
  const move = <P extends Point>(point: P): P => ({ ...point, x: point.x * x, y: point.y * y });
  return {
    density: layout.density,
    zoom,
    width: layout.width * x,
    height: layout.height * y,
    boxes: new Map([...layout.boxes].map(([id, box]) => [id, move(box)])),
    courses: new Map(
      [...layout.courses].map(([id, { bends, label, levels }]) => [
        id,
        { levels, bends: bends.map(move), ...(label && { label: move(label) }) },
      ]),
    ),
  };
}

/** Returns the point at which a link toward `bend` leaves a box. */
function portOf(box: Box, bend: Point): Point {
  const reach = box.height / 2 - 5;
  return {
    x: box.x + (Math.sign(bend.x - box.x) * box.width) / 2,
    y: box.y + reach * Math.tanh((bend.y - box.y) / 90),
  };
}

const text = ({ x, y }: Point): string => `${x.toFixed(1)} ${y.toFixed(1)}`;

/** Connects points by a curve that never overshoots, and that is level at both ends. */
function smoothLine(points: readonly Point[]): string {
  const slopes = points.map((point, index) => {
    const [before, after] = [points[index - 1], points[index + 1]];
    if (before === undefined || after === undefined) return 0;
    const a = (point.y - before.y) / (point.x - before.x);
    const b = (after.y - point.y) / (after.x - point.x);
    return a * b > 0 ? (2 * a * b) / (a + b) : 0;
  });
  const parts = points.map((to, index) => {
    const from = points[index - 1];
    if (from === undefined) return `M${text(to)}`;
    const step = (to.x - from.x) * 0.45;
    const first = { x: from.x + step, y: from.y + step * (slopes[index - 1] ?? 0) };
    const second = { x: to.x - step, y: to.y - step * (slopes[index] ?? 0) };
    return `C${text(first)} ${text(second)} ${text(to)}`;
  });
  return parts.join('');
}

function headAt(tip: Point, direction: number): string {
  return `M${text(tip)}l${-direction * HEAD} -3.5v7z`;
}

function loopOf(box: Box): Curve {
  const start = { x: box.x + box.width / 2, y: box.y - 6 };
  const end = { x: start.x, y: box.y + 6 };
  const line = `M${text(start)}h${HEAD}c9 0 9 12 0 12`;
  return { line, head: headAt(end, -1) };
}

/** Returns the drawing of a link, or undefined if the layout has no place for the link. */
export function curveOf(map: MapLayout, link: Link): Curve | undefined {
  const [from, to] = [map.boxes.get(partyId(link.from)), map.boxes.get(partyId(link.to))];
  if (from === undefined || to === undefined) return undefined;
  if (from === to) return loopOf(from);
  const course = map.courses.get(link.id);
  if (course === undefined) return undefined;
  const start = portOf(from, course.bends[0] ?? to);
  const end = portOf(to, course.bends.at(-1) ?? from);
  const direction = Math.sign(to.x - from.x);
  const line = smoothLine([start, ...course.bends, { x: end.x - direction * HEAD, y: end.y }]);
  return { line, head: headAt(end, direction), label: course.label };
}
