// Defines the events of a fault run. All processes of a run append them to one file, as JSON lines.
// The tasks report on themselves, so the history does not depend on what weft believes.
import type { Gate, Visitor } from './gates.ts';
import type { Fault, Operation, Plan } from './plan.ts';

/** Returns the time of the machine's monotonic clock, which all processes of a run share. */
export function nowMs(): number {
  return Number(process.hrtime.bigint() / 1_000_000n);
}

/** Way from a client to a service. */
export interface Route {
  readonly service: string;
  readonly entrance: 'vip' | 'task' | 'published' | 'floating';
  /** Address, or the name of the service's tasks. */
  readonly host: string;
  readonly port: number;
  readonly family: 4 | 6;
  /** Node whose address a published port has. */
  readonly node?: string;
  /** Host name of HTTP requests. The port is then the proxy's, and each message is a request. */
  readonly hostName?: string;
  /** Present if the requests go to the service's gate. */
  readonly gate?: Gate;
}

/**
 * Kind of traffic. A `request` is a connection with one echo. A `long` connection has several
 * echoes per second, and an `idle` one has only a first and a last echo.
 */
export type Style = 'request' | 'long' | 'idle' | 'datagram';

/**
 * Result of a message. A `late` answer ends nothing. `unresolved` is a failed lookup, and
 * `misdirected` is an answer from an address or a service that the client has not asked. `denied` is
 * the proxy's refusal of a gate's visitor.
 */
export type Outcome =
  | 'answered'
  | 'late'
  | 'unanswered'
  | 'refused'
  | 'unreachable'
  | 'unresolved'
  | 'broken'
  | 'denied'
  | 'misdirected';

/** Names a kind of traffic. */
export function trafficName(
  style: string,
  route: Pick<Route, 'service' | 'entrance' | 'hostName' | 'gate'>,
): string {
  if (route.gate !== undefined) return `${style} to the gate of ${route.service}`;
  return `${style} to ${route.service} by ${route.entrance}${route.hostName ? ' and name' : ''}`;
}

/** Last message of a connection or UDP flow, or any message that had no timely answer. */
export interface Exchange {
  readonly kind: 'exchange';
  readonly atMs: number;
  /** Task ID of the client, or `outside`. */
  readonly client: string;
  readonly style: Style;
  readonly route: Route;
  readonly visitor?: Visitor | undefined;
  readonly source?: string | undefined;
  readonly sourcePort: number;
  /** Address that the route's host stood for. */
  readonly address?: string | undefined;
  readonly openedMs: number;
  /** Time at which TCP's handshake ended. */
  readonly connectedMs?: number | undefined;
  /** Time since which the client has waited for this outcome. */
  readonly askedMs: number;
  /** Task and time of the latest answer. */
  readonly answer?: { readonly task: string; readonly atMs: number } | undefined;
  readonly outcome: Outcome;
  readonly error?: string | undefined;
}

/** Operation, from its command until the cluster has settled. */
export interface OperationEvent {
  readonly kind: 'operation';
  readonly atMs: number;
  readonly beganMs: number;
  readonly operation: Operation;
  /** Time at which the command returned with success. */
  readonly succeededMs?: number | undefined;
  /** Nodes that the command has named, because they have not confirmed. */
  readonly unconfirmed?: readonly string[] | undefined;
}

/** Fault, from its injection until the host is whole and its agent is ready. */
export interface FaultEvent {
  readonly kind: 'fault';
  readonly atMs: number;
  readonly beganMs: number;
  readonly fault: Fault;
}

/** Numbers of one service's connections through VIPs, published ports and floating addresses. */
export interface Count {
  readonly service: string;
  /** Connections that the clients keep open, and on which they have just had an answer. */
  readonly held: number;
  /** Sockets of the tasks. Exceeds `held` by the sockets whose client has vanished. */
  readonly sockets: number;
  /** Counts of weft, by their origin. */
  readonly weft: Readonly<Record<string, number>>;
  /** All flows, the youngest first, if they outnumber the sockets. */
  readonly flows?: readonly object[];
}

/**
 * Phase of a run. Clients try their routes while `probing`, and then wait. From `steady` on, they
 * open no connection. `removal` begins with the removal of the services.
 */
export type Phase = 'probing' | 'running' | 'steady' | 'removal';

export type Event =
  | Exchange
  | OperationEvent
  | FaultEvent
  | ({ readonly atMs: number } & ( // `epochMs` is the wall-clock time of this first event.
      | { readonly kind: 'plan'; readonly plan: Plan; readonly epochMs: number }
      | { readonly kind: 'phase'; readonly phase: Phase }
      | {
          readonly kind: 'started';
          readonly task: string;
          /** Slot of a server. */
          readonly slot?: string;
          readonly service: string;
          readonly node: string;
        }
      // A server listens, or a client has had an answer on all its routes.
      | { readonly kind: 'ready'; readonly task: string; readonly addresses: readonly string[] }
      // A task has got its stop signal. It exits at once, unless it has a volume.
      | { readonly kind: 'signalled'; readonly task: string }
      // A reboot has stopped the agent at `beganMs`, after the drain. The host has now booted.
      | { readonly kind: 'downtime'; readonly node: string; readonly beganMs: number }
      // `weft node rm` has returned at `beganMs`. The host is now about to join again.
      | { readonly kind: 'removed'; readonly node: string; readonly beganMs: number }
      // A fault kills a task.
      | { readonly kind: 'crashed'; readonly task: string }
      // An echo of a client's control flow has been due since `beganMs`.
      | { readonly kind: 'stall'; readonly client: string; readonly beganMs: number }
      // A control flow has lasted until the end of the traffic.
      | { readonly kind: 'control'; readonly client: string; readonly echoes: number }
      // A task that has neither got a signal nor lost its power no longer runs.
      | { readonly kind: 'vanished'; readonly task: string }
      | { readonly kind: 'sockets'; readonly task: string; readonly count: number }
      // A client has had the last answers, and keeps one connection per entry open.
      | { readonly kind: 'held'; readonly client: string; readonly services: readonly string[] }
      // A task has found `earlier` marks on its volume. `isShared` if another task has it open.
      | {
          readonly kind: 'volume';
          readonly task: string;
          readonly earlier: number;
          readonly isShared: boolean;
        }
      // A task acknowledges a write, after which its volume has that many `marks`.
      | { readonly kind: 'write'; readonly task: string; readonly marks: number }
      // A message has reached a task of the guarded service.
      | {
          readonly kind: 'arrival';
          readonly task: string;
          readonly client: string;
          readonly sentMs: number;
        }
      // A request to a gate has reached a task. The client has used the address `host`, which is that
      // of the node `entry`, or else a floating one.
      | {
          readonly kind: 'visit';
          readonly task: string;
          readonly visitor: Visitor;
          readonly host: string;
          readonly entry?: string | undefined;
          readonly openedMs: number;
          readonly connectedMs: number;
          readonly sentMs: number;
        }
      | {
          readonly kind: 'holder';
          readonly node: string;
          readonly address: string;
          readonly isHeld: boolean;
        }
      // The gossip of a node has begun to suspect a peer, or has given it up.
      | { readonly kind: 'suspicion'; readonly node: string; readonly peer: string }
      // A node avoids a task, at most until `untilMs`.
      | {
          readonly kind: 'ejection';
          readonly node: string;
          /** ID of the task. An older agent logs only `SERVICE.SLOT`. */
          readonly task: string;
          readonly untilMs: number;
        }
      | { readonly kind: 'census'; readonly counts: readonly Count[] }
      | { readonly kind: 'leftovers'; readonly found: readonly string[] }
      // Plaintext has been `found` in the `packets` between sites. The outside client encrypts
      // nothing, so a working capture `readsOutside`.
      | {
          readonly kind: 'capture';
          readonly packets: number;
          readonly found: readonly string[];
          readonly readsOutside: boolean;
        }
      // An agent has crashed, or the driver could not go on.
      | { readonly kind: 'problem'; readonly text: string }
    ));

export type EventOf<Kind extends Event['kind']> = Extract<Event, { readonly kind: Kind }>;

/** Events of each history by kind, and the number of those that are sorted in. */
const INDEXES = new WeakMap<readonly Event[], { count: number; byKind: Map<string, Event[]> }>();

/** A history may only grow. The result then grows with it. */
export function eventsOf<Kind extends Event['kind']>(
  history: readonly Event[],
  kind: Kind,
): readonly EventOf<Kind>[] {
  const index = INDEXES.get(history) ?? { count: 0, byKind: new Map<string, Event[]>() };
  INDEXES.set(history, index);
  for (; index.count < history.length; index.count++) {
    const event = history[index.count]!;
    if (!index.byKind.get(event.kind)?.push(event)) index.byKind.set(event.kind, [event]);
  }
  return (index.byKind.get(kind) ?? []) as EventOf<Kind>[];
}
