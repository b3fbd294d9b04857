// Draws who talks to whom. Lines are SVG. Parties and labels are HTML, which cuts long names.
import type { CSSProperties, VNode } from 'preact';
import { useMemo, useRef } from 'preact/hooks';
import type { Edge, Refusal, ServiceRow } from '../../protocol/dashboard-types.ts';
import { formatBytes, formatCount } from '../data/figures.ts';
import { useCluster } from '../data/live-cluster.ts';
import {
  describeEdge,
  describeFlows,
  describeRate,
  describeReason,
  refusalHref,
} from '../data/traffic-text.ts';
import { partyHref } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';
import { type Curve, curveOf, type FittedMap } from './map-geometry.ts';
import type { Box, Point } from './map-layout.ts';
import { type LiveLink, liveLinks, partyId } from './map-links.ts';
import { FONT_PIXELS, useFittedMap } from './use-fitted-map.ts';

interface MapProps {
  readonly edges: readonly Edge[];
  readonly refusals: readonly Refusal[];
  readonly services: readonly ServiceRow[];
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
export function ServiceMap({ edges, refusals, services, onFailure }: MapProps): VNode {
  const frame = useRef<HTMLDivElement>(null);
  const links = useMemo(() => liveLinks(edges, refusals), [edges, refusals]);
  const map = useFittedMap(links, frame, onFailure);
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
          incoming={incoming.get(id)?.flatMap(({ edge }) => edge ?? []) ?? []}
          isFaded={near.length > 0 && !neighbors.has(id)}
        />
      ))}
      {links
        .filter((link) => !isFaded(link))
        .map((link) =>
          map.density === 'detailed' && map.courses.has(link.id) ? (
            <FullLabel key={link.id} link={link} />
          ) : (
            <ShortLabel key={link.id} link={link} pointed={near.length > 0 ? pointed : undefined} />
          ),
        )}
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
  readonly incoming: readonly Edge[];
  readonly isFaded: boolean;
}): VNode {
  const { box, service, incoming, isFaded } = props;
  const { pointed } = useCluster();
  const { kind, name } = box.party;
  const isShort = service !== undefined && service.running < (service.desired ?? 0);
  const href = useMemo(() => partyHref(box.party), [box]);
  const level = service?.running === 0 ? 'fault' : 'warning';
  const replicas = service && [service.running, service.desired ?? []].flat().join('/');
  const sum = (field: 'flowsPerSecond' | 'openFlows') =>
    incoming.reduce((total, edge) => total + edge[field], 0);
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
      style={{ ...at(box), width: em(box.width), height: em(box.height) }}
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
        {isShort && <Icon name={level} label="too few replicas:" />}
        {replicas ?? (kind === 'service' ? 'removed' : kind === name ? '' : kind)}
        {replicas && <span> running</span>}
      </small>
      {incoming.length > 0 && !isShort && <small class="rate">{rate}</small>}
    </a>
  );
}

function FullLabel({ link }: { readonly link: DrawnLink }): VNode {
  const { edge, refusals, curve } = link;
  const [refusal] = refusals;
  return (
    <div class={`label ${toneOf(link)}`} style={at(curve.label)} title={describeLink(link)}>
      {edge && (
        <small>
          <span>{describeFlows(edge)}</span>
          {edge.failures > 0 ? (
            <strong>
              <Icon name="warning" /> {formatCount(edge.failures)} failed
            </strong>
          ) : (
            <span class="quiet">{formatBytes(edge.bytesPerSecond)}/s</span>
          )}
        </small>
      )}
      {refusal && (
        <a href={refusalHref(refusal)}>
          <span class="unseen">
            {link.from.name} to {link.to.name}
          </span>
          <strong>
            <Icon name="refused" /> {refusal.isTrial ? 'on trial' : 'refused'}
          </strong>
          <span>{describeReason(refusal)}</span>
        </a>
      )}
    </div>
  );
}

/** Marks a link that has a problem. Shows the figures of a link of the `pointed` party. */
function ShortLabel(props: {
  readonly link: DrawnLink;
  readonly pointed: string | undefined;
}): VNode | null {
  const { link, pointed } = props;
  const { edge, refusals, curve } = link;
  const failures = edge && edge.failures > 0 && (
    <strong>
      <Icon name="warning" /> {formatCount(edge.failures)}
    </strong>
  );
  if (edge && pointed !== undefined) {
    // Labels at the far ends do not overlap, because the parties there do not.
    const [far, close] =
      link.to.name === pointed ? [curve.start, curve.end] : [curve.end, curve.start];
    return (
      <div
        class={`label tip ${toneOf(link)} ${far.x > close.x ? 'before' : 'after'}`}
        style={at(far)}
      >
        <small>
          {describeFlows(edge)} {failures}
        </small>
      </div>
    );
  }
  const [refusal] = refusals;
  if (!refusal && !failures) return null;
  return (
    <div class={`label badge ${toneOf(link)}`} style={at(curve.label)} title={describeLink(link)}>
      {refusal ? (
        <a href={refusalHref(refusal)} aria-label={describeLink(link)}>
          <Icon name="refused" />
        </a>
      ) : (
        <small>{failures}</small>
      )}
    </div>
  );
}
