// Derives from a history the facts on which the guarantees depend: the life of each task, and the
// times at which each node was away.
import { type Event, type Exchange, eventsOf, type OperationEvent } from './history.ts';
import type { Barrier, Fault, Plan, ServicePlan } from './plan.ts';

export const NEVER: number = Number.POSITIVE_INFINITY;
/** Time that gossip and sessions get to notice that an outage has ended. */
export const RECOVERY_MS = 5_000;
/** Time that a returning node gets to learn of its replaced tasks, and to drain them. */
const REPLACEMENT_MS = 30_000;
/** Maximum time for which a stopping task first serves the clients of its own address. */
const PROXY_DELAY_MS = 40_000;
/** Times for which a node keeps its tasks. These are the cluster's defaults. */
const ANNOUNCED_RESTART_MS = 60_000;
const SILENT_AGENT_MS = 30_000;
/** Shortest time in which gossip finds a host dead. The leader acts after about 6 s. */
const SILENT_HOST_MS = 4_000;
/** Time after a command in which nodes may still encrypt by the earlier mode. */
const CHANGE_OF_MODE_MS = 6_000;

/** Grace time of each fault that keeps a host from forwarding. Other faults excuse nothing. */
const GRACE_MS: Readonly<Record<Fault['kind'], number | undefined>> = {
  sigterm: ANNOUNCED_RESTART_MS,
  'slow-start': ANNOUNCED_RESTART_MS,
  sigkill: SILENT_AGENT_MS,
  sigstop: SILENT_AGENT_MS,
  'lost-leader': SILENT_AGENT_MS,
  partition: SILENT_HOST_MS,
  'cut-uplink': SILENT_HOST_MS,
  'power-cut': 0,
  'lost-replies': NEVER,
  // The rules of a new VPN precede weft's until the agent has moved its own.
  vpn: NEVER,
  'no-forwarding': NEVER,
  'full-run-directory': undefined,
  'lost-conntrack': undefined,
};

export interface Span {
  readonly fromMs: number;
  readonly toMs: number;
}

/** Time in which a host forwards nothing, up to the end of its recovery. */
export interface Outage extends Span {
  readonly node: string;
  readonly cause: Fault['kind'] | 'restart' | 'upgrade';
  /** Time at which the outage outlasts its grace time, or {@link NEVER}. */
  readonly lostMs: number;
}

/** Life of a task. A time that has not come is {@link NEVER}. */
export interface TaskLife {
  readonly id: string;
  readonly service: string;
  readonly node: string;
  readonly addresses: readonly string[];
  readonly startedMs: number;
  readonly readyMs: number;
  /** Time of the stop signal, or of the loss of power. */
  readonly endedMs: number;
  /** Time from which a fault allows weft to give the task up, if the task has then ended. */
  readonly lostMs: number;
}

export function overlap(a: Span, b: Span): boolean {
  return a.fromMs <= b.toMs && b.fromMs <= a.toMs;
}

export function isWithin(atMs: number, { fromMs, toMs }: Span): boolean {
  return fromMs <= atMs && atMs <= toMs;
}

export function isPlanned({ cause }: Outage): boolean {
  return cause === 'restart' || cause === 'upgrade';
}

/** Checks whether an answer has shown a flow's task. Each HTTP request may get another task. */
export function isBoundToTask({ answer, route }: Exchange): boolean {
  return answer !== undefined && route.hostName === undefined;
}

/** Facts of one history. */
export class Timeline {
  readonly history: readonly Event[];
  readonly plan: Plan;
  readonly operations: readonly OperationEvent[];
  readonly outages: readonly Outage[];
  readonly tasks: readonly TaskLife[];
  readonly #holders: readonly Extract<Event, { readonly kind: 'holder' }>[];

  constructor(history: readonly Event[]) {
    this.history = history;
    this.plan = eventsOf(history, 'plan')[0]!.plan;
    this.operations = eventsOf(history, 'operation');
    this.#holders = eventsOf(history, 'holder');
    this.outages = this.#findOutages();
    this.tasks = this.#findTasks();
  }

  service(name: string): ServicePlan | undefined {
    return this.plan.services.find((service) => service.name === name);
  }

  task(id: string | undefined): TaskLife | undefined {
    return this.tasks.find((task) => task.id === id);
  }

  /** Returns the number of a node's site. Undefined for the outside host, and without sites. */
  siteOf(node: string | undefined): number | undefined {
    return this.plan.nodes.find(({ name }) => name === node)?.site;
  }

  /** Checks whether the cluster's mode of encryption covers the path between two nodes. */
  encrypts(from: string | undefined, to: string, atMs: number): boolean {
    if (from === to) return false;
    const modeAt = (ms: number) =>
      this.operations
        .flatMap(({ operation: one, beganMs }) =>
          one.kind === 'encryption' && beganMs <= ms ? one.mode : [],
        )
        .at(-1) ?? this.plan.encryption;
    const modes = [modeAt(atMs - CHANGE_OF_MODE_MS), modeAt(atMs)];
    return modes.includes('all') || this.siteOf(from) !== this.siteOf(to);
  }

  /** Returns the time until which a node runs the last release. */
  upgradedMs(node: string): number {
    if (!this.plan.startsOld || !this.plan.nodes.some(({ name }) => name === node)) return -NEVER;
    const upgrade = this.operations.find(
      ({ operation }) => operation.kind === 'upgrade' && operation.node === node,
    );
    return upgrade === undefined ? NEVER : (upgrade.succeededMs ?? upgrade.atMs);
  }

  /** Returns the operations that may stop a task: those on its service, and drains of its node. */
  changesOf({ service, node }: Pick<TaskLife, 'service' | 'node'>): Span[] {
    return this.operations
      .filter(({ operation }) =>
        'service' in operation
          ? operation.service === service
          : operation.kind === 'drain' && operation.node === node,
      )
      .map(({ beganMs, atMs }) => ({ fromMs: beganMs, toMs: atMs }));
  }

  /** Returns the time in which a task's clients have waited for it, if a fault has started it. */
  awaitedSpans({ startedMs, readyMs }: TaskLife): Span[] {
    const loss = this.outages.findLast(({ lostMs }) => lostMs < startedMs);
    const isReplacement = loss !== undefined && startedMs <= loss.toMs + REPLACEMENT_MS;
    return isReplacement ? [{ fromMs: loss.fromMs, toMs: readyMs + RECOVERY_MS }] : [];
  }

  /** Returns each command that has raised a barrier, with the command that has lifted it. */
  closures(barrier: Barrier): { forbid: OperationEvent; permit: OperationEvent | undefined }[] {
    const changes = this.operations.filter(
      ({ operation }) => 'barrier' in operation && operation.barrier === barrier,
    );
    return changes.flatMap((forbid, index) =>
      forbid.operation.kind === 'forbid' ? [{ forbid, permit: changes[index + 1] }] : [],
    );
  }

  /**
   * Returns the outages of the node at which an exchange enters the cluster. For a floating
   * address, these are the outages that have hit its holder.
   */
  entryOutages({ client, route }: Exchange): Outage[] {
    const isEntry = ({ node, fromMs }: Outage) =>
      route.entrance === 'floating'
        ? this.#holds(node, route.host, fromMs)
        : node === (route.node ?? this.task(client)?.node);
    return this.outages.filter((outage) => outage.node === client || isEntry(outage));
  }

  /**
   * Returns the outages of the nodes whose HTTP proxy may carry an exchange. That is the node at
   * which the connection has opened, unless that node then lacked a usable proxy of its own.
   */
  proxyOutages({ route, openedMs, answer, atMs }: Exchange): Outage[] {
    if (route.hostName === undefined) return [];
    // Without an answer, any retransmitted SYN may have chosen the proxy.
    const opening = { fromMs: openedMs, toMs: answer === undefined ? atMs : openedMs };
    const entries = this.plan.nodes
      .map(({ name }) => name)
      .filter((node) =>
        route.entrance === 'floating'
          ? [opening.fromMs, opening.toMs].some((ms) => this.#holds(node, route.host, ms))
          : node === route.node,
      );
    const detours = entries.flatMap((node) => [
      ...this.operations
        .filter(({ operation }) => operation.kind === 'drain' && operation.node === node)
        .map(({ beganMs, atMs }) => ({ fromMs: beganMs, toMs: atMs })),
      ...this.outagesOf(node)
        .filter(({ lostMs }) => lostMs < NEVER)
        .map(({ fromMs, toMs }) => ({ fromMs, toMs: toMs + REPLACEMENT_MS })),
    ]);
    const isAnywhere = entries.length === 0 || detours.some((span) => overlap(span, opening));
    return this.outages.filter(({ node }) => isAnywhere || entries.includes(node));
  }

  /** Returns the task that has served an exchange, or else all tasks that may have got it. */
  serversOf(exchange: Exchange): TaskLife[] {
    const { answer, route, address, askedMs, atMs } = exchange;
    if (isBoundToTask(exchange)) return this.tasks.filter(({ id }) => id === answer?.task);
    const started = this.tasks.filter(
      ({ service, startedMs }) => service === route.service && startedMs <= atMs,
    );
    if (route.entrance === 'task' && address !== undefined) {
      return started.filter(({ addresses }) => addresses.includes(address)).slice(-1);
    }
    // Peers keep a task that has lost its power until they find its node dead.
    const isKnown = ({ node, endedMs, lostMs }: TaskLife) =>
      askedMs <= endedMs + RECOVERY_MS ||
      this.outagesOf(node).some((outage) => outage.lostMs === lostMs && askedMs <= outage.toMs);
    return started.filter(isKnown);
  }

  outagesOf(node: string): Outage[] {
    return this.outages.filter((outage) => outage.node === node);
  }

  #holds(node: string, address: string, atMs: number): boolean {
    const last = this.#holders.findLast(
      (event) => event.node === node && event.address === address && event.atMs < atMs,
    );
    return last?.isHeld === true;
  }

  #findOutages(): Outage[] {
    const managers = this.plan.nodes.filter(({ isManager }) => isManager).map(({ name }) => name);
    const outage = (node: string, cause: Outage['cause'], span: Span, graceMs: number): Outage => {
      // The last release announces no restart, and its leader takes any silence for death.
      const isOld = [node, ...managers].some((name) => this.upgradedMs(name) > span.fromMs);
      const lostMs = span.fromMs + (isOld ? Math.min(graceMs, SILENT_HOST_MS) : graceMs);
      const toMs = span.toMs + RECOVERY_MS;
      return {
        node,
        cause,
        fromMs: span.fromMs,
        toMs,
        lostMs: lostMs < span.toMs ? lostMs : NEVER,
      };
    };
    const planned = this.operations.flatMap(({ operation, beganMs, succeededMs, atMs }) => {
      if (operation.kind !== 'restart' && operation.kind !== 'upgrade') return [];
      const span = { fromMs: beganMs, toMs: succeededMs ?? atMs };
      return outage(operation.node, operation.kind, span, ANNOUNCED_RESTART_MS);
    });
    const faults = eventsOf(this.history, 'fault').flatMap(({ fault, beganMs, atMs }) => {
      const graceMs = GRACE_MS[fault.kind];
      if (graceMs === undefined) return [];
      const own = outage(fault.node, fault.kind, { fromMs: beganMs, toMs: atMs }, graceMs);
      if (fault.kind === 'cut-uplink') {
        const behind = this.plan.nodes.filter(({ site }) => site === this.siteOf(fault.node));
        return behind.map(({ name }) => ({ ...own, node: name }));
      }
      // A partition around the only manager makes all other hosts silent for the leader.
      const losesAll =
        fault.kind === 'partition' && own.lostMs < NEVER && `${managers}` === own.node;
      return losesAll ? this.plan.nodes.map(({ name }) => ({ ...own, node: name })) : [own];
    });
    return [...planned, ...faults].sort((a, b) => a.fromMs - b.fromMs);
  }

  #findTasks(): TaskLife[] {
    const byTask = <Kind extends 'ready' | 'signalled' | 'vanished'>(kind: Kind) =>
      new Map(
        eventsOf(this.history, kind).map((event) => [(event as { task: string }).task, event]),
      );
    const [ready, signalled, vanished] = [byTask('ready'), byTask('signalled'), byTask('vanished')];
    return eventsOf(this.history, 'started').map(({ task: id, service, node, atMs: startedMs }) => {
      const outages = this.outagesOf(node).filter(({ toMs }) => toMs - RECOVERY_MS > startedMs);
      const stoppedMs = (signalled.get(id) ?? vanished.get(id))?.atMs ?? NEVER;
      const cut = outages.find(({ cause, fromMs }) => cause === 'power-cut' && startedMs < fromMs);
      const endedMs = Math.min(stoppedMs, cut?.fromMs ?? NEVER);
      const loss = outages.find(({ lostMs, toMs }) =>
        isWithin(endedMs, { fromMs: lostMs, toMs: toMs + REPLACEMENT_MS + PROXY_DELAY_MS }),
      );
      const { addresses = [], atMs: readyMs = NEVER } = ready.get(id) ?? {};
      const lostMs = loss?.lostMs ?? NEVER;
      return { id, service, node, addresses, startedMs, readyMs, endedMs, lostMs };
    });
  }
}
