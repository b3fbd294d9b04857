// Draws who talks to whom. Lines are SVG. Parties and labels are HTML, which cuts long names.
import type { CSSProperties, VNode } from 'preact';
import { useMemo, useRef } from 'preact/hooks';
import type { Edge, Refusal, ServiceRow } from '../../../../protocol/dashboard-types.ts';
import { formatBytes, formatCount } from '../data/figures.ts';
import { useCluster } from '../data/live-cluster.ts';
import { replicasText, stackColor, stacksOf } from '../data/service-text.ts';
import { describeEdge, describeRate, describeReason, refusalHref } from '../data/traffic-text.ts';
import { partyHref } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';
import { type Curve, curveOf, type FittedMap } from './map-geometry.ts';
import { type Box, LABEL, type Point } from './map-layout.ts';
import { type LiveLink, liveLinks, partyId, placeholderOf } from './map-links.ts';
import { FONT_PIXELS, useFittedMap } from './use-fitted-map.ts';

interface MapProps {
  readonly edges: readonly Edge[];
  readonly refusals: readonly Refusal[];
  readonly services: readonly ServiceRow[];
  /** Services that need a box without any traffic. */
  readonly pinned: readonly string[];
  /** Callback for a layout that has failed. */
  readonly onFailure: () => void;
}

interface DrawnLink extends LiveLink {
  readonly curve: Curve;
}

const em = (length: number): string => `${(length / FONT_PIXELS).toFixed(2)}em`;
const at = ({ x, y }: Point): CSSProperties => ({ left: em(x), top: em(y) });

function toneOf({ edge, refusals }: LiveLink): string {
  if (edge !== undefined) return edge.failures > 0 ? 'failing' : 'accepted';
  return refusals[0]?.isTrial ? 'trial' : 'refused';
}

function describeLink({ from, to, edge, refusals }: LiveLink): string {
  const refused = refusals.map(
    (one) => `${one.port} ${one.isTrial ? 'would be refused' : 'refused'}: ${describeReason(one)}`,
  );
  return `${from.name} to ${to.name}: ${edge ? describeEdge(edge) : refused.join(', ')}`;
}

/** Draws the map into the room that its parent leaves. */
export function ServiceMap({ edges, refusals, services, pinned, onFailure }: MapProps): VNode {
  const frame = useRef<HTMLDivElement>(null);
  const links = useMemo(() => liveLinks(edges, refusals), [edges, refusals]);
  const map = useFittedMap([...links, ...pinned.map(placeholderOf)], frame, onFailure);
  /** Curves by the id of their link. The cache is BOUNDED by the links of the map. */
  const curves = useMemo(() => new Map<string, Curve>(), [map]);
  const drawn = useMemo(
    () =>
      links.flatMap((link) => {
        const curve = curves.get(link.id) ?? (map && curveOf(map, link));
        if (curve === undefined) return [];
        curves.set(link.id, curve);
        return [{ ...link, curve }];
      }),
    [links, map, curves],
  );
  return (
    <div class="map-frame" ref={frame}>
      {map && <MapDrawing map={map} links={drawn} services={services} />}
    </div>
  );
}

function MapDrawing(props: {
  readonly map: FittedMap;
  readonly links: readonly DrawnLink[];
  readonly services: readonly ServiceRow[];
}): VNode {
  const { map, links, services } = props;
  const pointed = useCluster().pointed.value;
  const near = links.filter(({ from, to }) => from.name === pointed || to.name === pointed);
  const neighbors = new Set(near.flatMap(({ from, to }) => [partyId(from), partyId(to)]));
  const isFaded = (link: DrawnLink): boolean => near.length > 0 && !near.includes(link);
  const incoming = Map.groupBy(links, ({ to }) => partyId(to));
  // The neighbors of the pointed party show the rate of their traffic with it.
  const shared = Map.groupBy(near, ({ from, to }) => partyId(from.name === pointed ? to : from));
  const stacks = stacksOf(services);
  const serviceOf = new Map(
    services.map((one) => [partyId({ kind: 'service', name: one.name }), one]),
  );
  const boxes = [...map.boxes].sort(([, a], [, b]) => a.x - b.x || a.y - b.y);
  const size = { width: em(map.width), height: em(map.height), fontSize: `${map.zoom}em` };
  return (
    <div class={`map ${map.density}`} style={size}>
      <svg viewBox={`0 0 ${map.width} ${map.height}`} aria-hidden="true">
        {links.map((link) => (
          <Arrow key={link.id} link={link} isFaded={isFaded(link)} isNear={near.includes(link)} />
        ))}
      </svg>
      {boxes.map(([id, box]) => (
        <PartyBox
          key={id}
          box={box}
          service={serviceOf.get(id)}
          edges={(shared.get(id) ?? incoming.get(id))?.flatMap(({ edge }) => edge ?? []) ?? []}
          color={stackColor(stacks, serviceOf.get(id)?.stack)}
          isNear={shared.has(id)}
          isFaded={near.length > 0 && !neighbors.has(id)}
        />
      ))}
      {links.map((link) => !isFaded(link) && <Label key={link.id} link={link} />)}
    </div>
  );
}

function Arrow(props: {
  readonly link: DrawnLink;
  readonly isFaded: boolean;
  readonly isNear: boolean;
}): VNode {
  const { link, isFaded, isNear } = props;
  // The width grows by a step with each factor of ten above 10 kB/s.
  const steps = Math.max(0, Math.floor(Math.log10((link.edge?.bytesPerSecond ?? 0) + 1)) - 4);
  return (
    <g
      class={`arrow ${toneOf(link)} ${isFaded ? 'faded' : ''} ${isNear ? 'near' : ''}`}
      data-edge=""
      data-connections={link.edge?.openConnections}
      data-from={link.from.name}
      data-to={link.to.name}
      data-refused={`${link.isRefused}`}
    >
      <title>{describeLink(link)}</title>
      <path
        class="line"
        d={link.curve.line}
        stroke-width={link.isRefused ? 1.6 : 1 + steps * 0.45}
      />
      <path class="head" d={link.curve.head} />
    </g>
  );
}

function PartyBox(props: {
  readonly box: Box;
  readonly service: ServiceRow | undefined;
  /** Traffic whose rate a compact box shows. */
  readonly edges: readonly Edge[];
  readonly color: string | undefined;
  readonly isNear: boolean;
  readonly isFaded: boolean;
}): VNode {
  const { box, service, edges, color, isNear, isFaded } = props;
  const { pointed } = useCluster();
  const { kind, name } = box.party;
  const { finding, running, desired = 0 } = service ?? { running: 0 };
  const isShort = finding !== undefined && (finding.severity === 'fault' || running < desired);
  const href = useMemo(() => partyHref(box.party), [box]);
  const level = running === 0 ? 'fault' : 'warning';
  const replicas = service && replicasText(service);
  const sum = (field: 'flowsPerSecond' | 'openFlows') =>
    edges.reduce((total, edge) => total + edge[field], 0);
  const rate = describeRate({ flowsPerSecond: sum('flowsPerSecond'), openFlows: sum('openFlows') });
  const point = (): void => {
    pointed.value = name;
  };
  const leave = (): void => {
    pointed.value = undefined;
  };
  return (
    <a
      class={`party ${kind} ${isShort ? `short ${level}` : ''} ${isFaded ? 'faded' : ''}`}
      style={{ ...at(box), width: em(box.width), height: em(box.height), '--stack': color }}
      href={href}
      title={name}
      data-party={name}
      onPointerEnter={point}
      onPointerLeave={leave}
      onFocus={point}
      onBlur={leave}
    >
      <span class="name">{name}</span>
      <small class="replicas">
        {isShort && <Icon name={level} label={level} />}
        {replicas ?? (kind === 'service' ? 'removed' : kind === name ? '' : kind)}
        {replicas && <span>{service?.job ? ' completed' : ' running'}</span>}
      </small>
      {edges.length > 0 && !isShort && <small class={`rate ${isNear ? 'near' : ''}`}>{rate}</small>}
    </a>
  );
}

/** Shows one figure above a link and one below. Has no ground, so it hides no part of the link. */
function Label({ link }: { readonly link: DrawnLink }): VNode | null {
  const { edge, refusals, curve } = link;
  const [refusal] = refusals;
  if (curve.label === undefined) return null;
  const style = { ...at(curve.label), width: em(LABEL.width), height: em(LABEL.height) };
  const shared = { class: `label ${toneOf(link)}`, style, title: describeLink(link) };
  if (refusal !== undefined) {
    return (
      <a {...shared} href={refusalHref(refusal)}>
        <span class="unseen">
          {link.from.name} to {link.to.name}
        </span>
        <strong>{refusal.isTrial ? 'on trial' : 'refused'}</strong>
        <small>{refusal.port}</small>
      </a>
    );
  }
  return (
    <div {...shared}>
      <small>{edge && describeRate(edge)}</small>
      {edge?.failures ? (
        <strong>{formatCount(edge.failures)} failed</strong>
      ) : (
        <small class="quiet">{formatBytes(edge?.bytesPerSecond ?? 0)}/s</small>
      )}
    </div>
  );
}
