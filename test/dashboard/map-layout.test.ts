import fc from 'fast-check';
import { test } from 'tap';
import { curveOf, fitMap } from '../../src/dashboard/map/map-geometry.ts';
import { type Box, layOutMap, type MapLayout } from '../../src/dashboard/map/map-layout.ts';
import { type Link, LinkMemory, liveLinks } from '../../src/dashboard/map/map-links.ts';
import { edgeOf, healthyCluster, refusalOf } from './sample-clusters.ts';

const NAMES = ['outside', 'web', 'db', 'constructor', '__proto__', 'x'.repeat(200), 'a', 'b', 'c'];
const name = fc.constantFrom(...NAMES);
const pairs = fc.uniqueArray(fc.tuple(name, name), { maxLength: 14, selector: String });
const links = fc
  .tuple(pairs, pairs)
  .map(([accepted, refused]) =>
    liveLinks(
      accepted.map((pair) => edgeOf(...pair)),
      refused.map((pair) => refusalOf(...pair)),
    ),
  )
  .filter(({ length }) => length > 0);

function overlap(a: Box, b: Box): boolean {
  return (
    Math.abs(a.x - b.x) < (a.width + b.width) / 2 && Math.abs(a.y - b.y) < (a.height + b.height) / 2
  );
}

function isSound(layout: MapLayout, drawn: readonly Link[]): boolean {
  const map = fitMap([layout], { width: 900, height: 500 })!;
  const boxes = [...map.boxes.values()];
  const isInside = ({ x, y }: Box) => x > 0 && y > 0 && x < map.width && y < map.height;
  return (
    boxes.every((a) => isInside(a) && boxes.every((b) => a === b || !overlap(a, b))) &&
    drawn.every((link) => /^[\d MChc.-]+$/.test(curveOf(map, link)?.line ?? ''))
  );
}

test('every graph gets separate boxes and complete curves, also while it grows', (t) => {
  const property = fc.property(links, (all) => {
    const layouts = [
      ...layOutMap(all),
      ...layOutMap(all, layOutMap(all.slice(-1).concat(all.slice(1, -1)))),
    ];
    return layouts.every((layout) => isSound(layout, all));
  });
  t.doesNotThrow(() => fc.assert(property, { numRuns: Number(process.env.MAP_RUNS ?? 20) }));
  t.end();
});

test('a new link keeps the order of the parties that stay in one column', (t) => {
  const { edges } = healthyCluster('large');
  const before = layOutMap(liveLinks(edges, []));
  t.same(layOutMap(liveLinks(edges.toReversed(), [])), before, 'the order of links has no effect');
  const refusals = [
    refusalOf('worker', 'api'),
    refusalOf('cache', 'web'),
    refusalOf('new', 'queue'),
  ];
  const [old, now] = [before[0]!.boxes, layOutMap(liveLinks(edges, refusals), before)[0]!.boxes];
  const neighbors = [...old.keys()]
    .flatMap((a) => [...old.keys()].map((b) => [a, b] as const))
    .filter(([a, b]) => old.get(a)!.x === old.get(b)!.x && now.get(a)!.x === now.get(b)!.x)
    .filter(([a, b]) => old.get(a)!.y < old.get(b)!.y);
  t.ok(neighbors.length > 100, 'most parties stay together');
  t.same(
    neighbors.filter(([a, b]) => now.get(a)!.y > now.get(b)!.y),
    [],
  );
  t.end();
});

test('only a new or an expired link asks for a new layout', (t) => {
  const memory = new LinkMemory();
  const linksTo = (...names: string[]) =>
    liveLinks(
      names.map((to) => edgeOf('web', to)),
      [],
    );
  const first = memory.update(linksTo('db', 'cache'), 0);
  t.equal(memory.update(linksTo('db'), 60_000), first, 'a silent link keeps its place');
  t.equal(memory.update(linksTo('db', 'cache'), 120_000), first);
  t.equal(memory.update(linksTo('db', 'queue'), 180_000).length, 3);
  t.equal(memory.update(linksTo('db'), 3_600_000).length, 1, 'silent links expire');
  const sizes = Array.from(
    { length: 100 },
    (_, at) => memory.update(linksTo(`job${at}`), 4e6 + at).length,
  );
  t.ok(Math.max(...sizes) < 30, 'short-lived parties do not pile up');
  t.end();
});
