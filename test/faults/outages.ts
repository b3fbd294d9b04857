// Derives from a history the times at which each node was away.
import {
  ANNOUNCED_RESTART_MS,
  PROXY_DELAY_MS,
  REACTION_MS,
  SILENT_AGENT_MS,
  SILENT_HOST_MS,
} from './bounds.ts';
import { type Event, eventsOf } from './history.ts';
import type { Fault, Plan } from './plan.ts';
import { isWithin, NEVER, overlap, prolong, type Span, spanOf } from './spans.ts';

/** Time in which a host does not forward. */
export interface Outage extends Span {
  readonly node: string;
  readonly cause: Fault['kind'] | 'reboot' | 'restart' | 'upgrade';
  /** Time at which the outage outlasts its grace time. {@link NEVER} if the node keeps its tasks. */
  readonly lostMs: number;
  /** Time at which the host and its agent are back. `toMs` may add the reaction of its peers. */
  readonly backMs: number;
}

type Absence = Omit<Outage, 'lostMs' | 'backMs'>;

/** Grace time of each cause of an outage. The other faults leave the host's forwarding alone. */
const GRACE_MS: Readonly<Record<Outage['cause'], number | undefined>> = {
  restart: ANNOUNCED_RESTART_MS,
  upgrade: ANNOUNCED_RESTART_MS,
  sigterm: ANNOUNCED_RESTART_MS,
  'slow-start': ANNOUNCED_RESTART_MS,
  sigkill: SILENT_AGENT_MS,
  sigstop: SILENT_AGENT_MS,
  'lost-leader': SILENT_AGENT_MS,
  'lost-quorum': SILENT_AGENT_MS,
  partition: SILENT_HOST_MS,
  'cut-uplink': SILENT_HOST_MS,
  'power-cut': 0,
  reboot: 0,
  restore: 0,
  'lost-state': 0,
  removal: 0,
  'lost-replies': NEVER,
  vpn: NEVER,
  'no-forwarding': NEVER,
  'hung-engine': undefined,
  'clock-step': undefined,
  'task-crash': undefined,
  'full-run-directory': undefined,
  'lost-conntrack': undefined,
};

export function isPlanned({ cause }: Outage): boolean {
  return cause === 'reboot' || cause === 'restart' || cause === 'upgrade';
}

/** Checks whether a node returns without its tasks, connections and sticky clients. */
export function resetsNode(cause: Outage['cause']): boolean {
  return GRACE_MS[cause] === 0;
}

/** Checks whether an outage hits the overlays, and not only the host's own routing. */
export function silencesNode({ cause }: Absence): boolean {
  return GRACE_MS[cause] !== NEVER;
}

/** Returns the time in which the cluster may treat a node as down. */
export function lossOf({ lostMs, toMs }: Outage): Span[] {
  return lostMs < NEVER ? [{ fromMs: lostMs, toMs }] : [];
}

export function findOutages(history: readonly Event[], plan: Plan): Outage[] {
  const managers = plan.nodes.filter(({ isManager }) => isManager).map(({ name }) => name);
  const absences = findAbsences(history, plan).sort((a, b) => a.fromMs - b.fromMs);
  const nodeOf = new Map(eventsOf(history, 'started').map(({ task, node }) => [task, node]));
  const stops = eventsOf(history, 'signalled');
  return absences.map((absence) => {
    const { node, cause, fromMs, toMs } = absence;
    const beside = absences.filter(
      (one) => one.node !== node && silencesNode(one) && overlap(one, absence),
    );
    let graceMs = GRACE_MS[cause]!;
    const mayLackLeader = beside.some((one) => managers.includes(one.node));
    if (graceMs === ANNOUNCED_RESTART_MS && mayLackLeader) graceMs = SILENT_AGENT_MS;
    // No task is replaced without the only manager.
    if (`${managers}` === node && !resetsNode(cause))
      graceMs = Math.max(graceMs, ANNOUNCED_RESTART_MS);
    const isCutOff = GRACE_MS[cause] === SILENT_HOST_MS && fromMs + SILENT_HOST_MS < toMs;
    // Peers that have found a host dead need their time to take it back.
    const kept = {
      ...absence,
      backMs: toMs,
      toMs: toMs + (isCutOff ? REACTION_MS : 0),
      lostMs: NEVER,
    };
    if (fromMs + graceMs >= toMs) return kept;
    const reunitedMs = Math.max(toMs, ...beside.map((one) => one.toMs));
    const loss = { fromMs: fromMs + graceMs, toMs: reunitedMs + REACTION_MS };
    const isReplaced =
      resetsNode(cause) ||
      stops.some(
        ({ task, atMs }) =>
          nodeOf.get(task) === node && isWithin(atMs, prolong(loss, PROXY_DELAY_MS)),
      );
    return isReplaced ? { ...kept, lostMs: loss.fromMs, toMs: loss.toMs } : kept;
  });
}

function findAbsences(history: readonly Event[], { nodes }: Plan): Absence[] {
  const planned = eventsOf(history, 'operation').flatMap(
    ({ operation, beganMs, succeededMs, atMs }) =>
      operation.kind === 'restart' || operation.kind === 'upgrade'
        ? {
            node: operation.node,
            cause: operation.kind,
            fromMs: beganMs,
            toMs: succeededMs ?? atMs,
          }
        : [],
  );
  const faults = eventsOf(history, 'fault').flatMap((event): Absence[] => {
    const { node, kind: cause } = event.fault;
    const own = { node, cause, ...spanOf(event) };
    if (GRACE_MS[cause] === undefined) return [];
    if (cause === 'vpn') return [{ ...own, toMs: Math.min(own.toMs, own.fromMs + REACTION_MS) }];
    if (cause !== 'cut-uplink') return [own];
    const { site } = nodes.find(({ name }) => name === node)!;
    return nodes.filter((one) => one.site === site).map(({ name }) => ({ ...own, node: name }));
  });
  const downtimes = eventsOf(history, 'downtime').map(
    (event): Absence => ({ node: event.node, cause: 'reboot', ...spanOf(event) }),
  );
  return [...planned, ...downtimes, ...faults];
}

/** Checks whether the host keeps running, so that packets wait for its agent. */
export function lacksOnlyAgent({ cause }: Outage): boolean {
  return GRACE_MS[cause] === ANNOUNCED_RESTART_MS || GRACE_MS[cause] === SILENT_AGENT_MS;
}
