// Finds the visitors that a protected route has treated wrongly. No fault excuses that.
import { REACTION_MS } from './bounds.ts';
import { proxyNodesOf } from './exchange-path.ts';
import { admits, isOpen, type Protection } from './gates.ts';
import type { Violation } from './guarantees.ts';
import { eventsOf, type OperationEvent } from './history.ts';
import { NEVER, overlap, type Span } from './spans.ts';
import type { Timeline } from './timeline.ts';

/** Finds the requests that have reached a task, although each possible protection refuses them. */
export function leaks(timeline: Timeline): Violation[] {
  return eventsOf(timeline.history, 'visit').flatMap((event): Violation[] => {
    const { service } = timeline.task(event.task)!;
    const way = { fromMs: event.sentMs, toMs: event.atMs };
    const proxies = proxyNodesOf(timeline, { host: event.host, node: event.entry }, event);
    const possible = proxies.flatMap((node) => protectionsOf(timeline, service, node, way));
    if (possible.some((one) => admits(one, event.visitor))) return [];
    const text = `a request has passed the protection of ${service}`;
    return [{ guarantee: 11, text, events: [event] }];
  });
}

/** Finds the requests that the proxy has denied, although each possible protection admits them. */
export function lockouts(timeline: Timeline): Violation[] {
  return eventsOf(timeline.history, 'exchange').flatMap((event): Violation[] => {
    const { outcome, route, visitor, askedMs, atMs } = event;
    if (outcome !== 'denied') return [];
    const wait = { fromMs: askedMs, toMs: atMs };
    const proxies = proxyNodesOf(timeline, route, event);
    const possible = proxies.flatMap((node) => protectionsOf(timeline, route.service, node, wait));
    if (possible.some((one) => !admits(one, visitor!))) return [];
    const text = `an authorized request to ${route.service} was denied`;
    return [{ guarantee: 11, text, events: [event] }];
  });
}

/** Finds the protected services that have not both denied a visitor and reported one. */
export function untestedGates(timeline: Timeline): Violation[] {
  const { history, operations } = timeline;
  const owners = operations.flatMap(({ operation: one }) =>
    one.kind === 'protect' && !isOpen(one.protection) ? one.owner : [],
  );
  const isTested = (service: string) =>
    eventsOf(history, 'visit').some(({ task }) => timeline.task(task)?.service === service) &&
    eventsOf(history, 'exchange').some(
      ({ route, outcome }) => route.service === service && outcome === 'denied',
    );
  return [...new Set(owners)]
    .filter((service) => !isTested(service))
    .map((service) => {
      const text = `the history lacks an admitted or a denied visitor of ${service}`;
      return { guarantee: 'run', text, events: [] };
    });
}

/**
 * Returns the protections that a request may have met at a node's proxy. Each can apply from the start
 * of its command until a later one is in force.
 */
function protectionsOf(
  timeline: Timeline,
  service: string,
  node: string,
  span: Span,
): Protection[] {
  const changes = timeline.operations.flatMap((event) => {
    const { operation, beganMs } = event;
    if (operation.kind !== 'protect' || operation.owner !== service) return [];
    return {
      protection: operation.protection,
      beganMs,
      inForceMs: inForceMs(timeline, event, node),
    };
  });
  return [{ protection: {}, beganMs: -NEVER }, ...changes].flatMap(
    ({ protection, beganMs }, at) => {
      const toMs = Math.min(...changes.slice(at).map((later) => later.inForceMs));
      return overlap({ fromMs: beganMs, toMs }, span) ? protection : [];
    },
  );
}

/** Returns the time from which a change binds a node. Only one that is both named and down is late. */
function inForceMs(timeline: Timeline, event: OperationEvent, node: string): number {
  const { succeededMs = NEVER, unconfirmed = [] } = event;
  if (!unconfirmed.includes(node)) return succeededMs;
  const outages = timeline.outagesOf(node).filter(({ fromMs }) => fromMs <= succeededMs);
  return Math.max(succeededMs, ...outages.map(({ backMs }) => backMs + REACTION_MS));
}
