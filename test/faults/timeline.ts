// Derives from a history the facts on which the guarantees depend. Only the constructor reads the
// traffic, so the time to judge an exchange does not grow with their number.
import { PLANNED_STOP_MS, PROXY_DELAY_MS, REACTION_MS } from './bounds.ts';
import { type Event, type Exchange, eventsOf, type OperationEvent } from './history.ts';
import { findOutages, lossOf, type Outage, resetsNode, silencesNode } from './outages.ts';
import { type Barrier, drains, type Plan, type ServicePlan } from './plan.ts';
import {
  complement,
  isWithin,
  NEVER,
  overlap,
  prolong,
  type Span,
  spanOf,
  uncovered,
} from './spans.ts';

export { isWithin };

/** Time after a command in which nodes may still encrypt by the earlier mode. */
const CHANGE_OF_MODE_MS = 6_000;

/** Life of a task. A time that has not come is {@link NEVER}. */
export interface TaskLife {
  readonly id: string;
  readonly slot?: string | undefined;
  readonly service: string;
  readonly node: string;
  readonly addresses: readonly string[];
  readonly startedMs: number;
  readonly readyMs: number;
  /** Time of the stop signal, the crash, or the loss of power. */
  readonly endedMs: number;
  /** Time from which a fault allows weft to give the task up, if the task has then ended. */
  readonly lostMs: number;
  /** Operation that had to stop the task. */
  readonly stoppedBy?: OperationEvent | undefined;
}

/** Times in which faults have left a service without a task. */
export interface Gaps {
  /** No task can be reached. */
  readonly silent: readonly Span[];
  /** No task is left, not even on a silent node. */
  readonly empty: readonly Span[];
}

/** Time in which a node holds a floating address. */
export interface Tenure extends Span {
  readonly node: string;
  readonly address: string;
}

/** Facts of one history. */
export class Timeline {
  readonly history: readonly Event[];
  readonly plan: Plan;
  readonly operations: readonly OperationEvent[];
  readonly outages: readonly Outage[];
  readonly tasks: readonly TaskLife[];
  readonly tenures: readonly Tenure[];
  /** Stalls of the machine, sorted and disjoint. */
  readonly stalls: readonly Span[];
  /** Time at which the removal of all services began. */
  readonly removalMs: number;
  readonly #tasksById: ReadonlyMap<string | undefined, TaskLife>;
  readonly #exchangesByPort = new Map<string, Exchange[]>();
  readonly #delaysByConnection = new Map<string, Span[]>();
  readonly #gaps: ReadonlyMap<string, Gaps>;

  constructor(history: readonly Event[]) {
    this.history = history;
    this.plan = eventsOf(history, 'plan')[0]!.plan;
    this.operations = eventsOf(history, 'operation');
    this.outages = findOutages(history, this.plan);
    const managers = this.plan.nodes.filter(({ isManager }) => isManager).map(({ name }) => name);
    this.tasks = this.#findTasks().map((task, _, all) => {
      const outages = [task.node, ...managers].flatMap((node) => this.outagesOf(node));
      const stoppedBy = this.operations.find((event) => mustStop(event, task, all, outages));
      return { ...task, stoppedBy };
    });
    this.removalMs =
      eventsOf(history, 'phase').find(({ phase }) => phase === 'removal')?.atMs ?? NEVER;
    this.tenures = findTenures(history);
    this.stalls = complement(complement(eventsOf(history, 'stall').map(spanOf)));
    this.#tasksById = new Map(this.tasks.map((task) => [task.id, task]));
    this.#gaps = new Map(this.plan.services.map(({ name }) => [name, this.#findGaps(name)]));
    for (const exchange of eventsOf(history, 'exchange')) {
      if (exchange.style === 'long' && exchange.outcome === 'late') {
        const delay = { fromMs: exchange.askedMs, toMs: exchange.atMs };
        this.#delaysByConnection.set(connectionOf(exchange), [...this.delaysOf(exchange), delay]);
      }
      if (exchange.route.node === undefined) continue;
      this.#exchangesByPort.getOrInsert(portOf(exchange), []).push(exchange);
    }
  }

  /** Returns the exchanges for which a client has used the same source port at other nodes. */
  twinsOf(exchange: Exchange): Exchange[] {
    const all = this.#exchangesByPort.get(portOf(exchange)) ?? [];
    return all.filter(({ route }) => route.node !== exchange.route.node);
  }

  /** Returns the waits for all late answers on the connection of an exchange. */
  delaysOf(exchange: Exchange): readonly Span[] {
    return this.#delaysByConnection.get(connectionOf(exchange)) ?? [];
  }

  service(name: string): ServicePlan | undefined {
    return this.plan.services.find((service) => service.name === name);
  }

  task(id: string | undefined): TaskLife | undefined {
    return this.#tasksById.get(id);
  }

  /** Returns the node at which an exchange enters the cluster, except at a floating address. */
  entryOf({ route, client }: Pick<Exchange, 'route' | 'client'>): string | undefined {
    return route.node ?? this.task(client)?.node;
  }

  tasksOf(service: string): TaskLife[] {
    return this.tasks.filter((task) => task.service === service);
  }

  gapsOf(service: string): Gaps {
    return this.#gaps.get(service)!;
  }

  /** Returns the outages in which a node's tasks cannot be reached. */
  outagesOf(node: string): Outage[] {
    return this.outages.filter((outage) => outage.node === node && silencesNode(outage));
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

  /** Returns each command that has raised a barrier, with the command that has lifted it. */
  closures(barrier: Barrier): { forbid: OperationEvent; permit: OperationEvent | undefined }[] {
    const changes = this.operations.filter(
      ({ operation }) => 'barrier' in operation && operation.barrier === barrier,
    );
    return changes.flatMap((forbid, index) =>
      forbid.operation.kind === 'forbid' ? [{ forbid, permit: changes[index + 1] }] : [],
    );
  }

  /** Returns the operations on a task's service, and the drains of its node. */
  changesOf({ service, node }: Pick<TaskLife, 'service' | 'node'>): Span[] {
    return this.operations
      .filter(({ operation }) =>
        'service' in operation ? operation.service === service : drains(operation, node),
      )
      .map(spanOf);
  }

  #findGaps(service: string): Gaps {
    const tasks = this.tasksOf(service);
    const gapsWithout = (awayOf: (task: TaskLife) => Span[]) => {
      const faults = tasks.flatMap((task) => [
        ...awayOf(task).filter(({ fromMs }) => fromMs <= task.endedMs),
        ...(task.lostMs < NEVER ? [{ fromMs: task.lostMs, toMs: task.lostMs }] : []),
      ]);
      const serving = tasks.flatMap((task) => uncovered(dutyOf(task), awayOf(task)));
      // An operation alone must leave no gap, so a gap begins with a fault.
      return complement(serving).flatMap((gap) => {
        const firstMs = Math.min(
          ...faults.filter((one) => overlap(one, gap)).map((one) => one.fromMs),
        );
        return firstMs < NEVER ? { ...gap, fromMs: Math.max(gap.fromMs, firstMs) } : [];
      });
    };
    const empty = gapsWithout(({ node }) => this.outagesOf(node).flatMap(lossOf));
    const silent = gapsWithout(({ node }) => this.outagesOf(node));
    // A node that has lost its memory during a gap knows no silent task, nor the ports of one.
    const blindStarts = tasks.flatMap(({ node, startedMs, readyMs, endedMs }) => {
      const gap = silent.find((one) => isWithin(startedMs, one));
      const isBlind = this.outagesOf(node).some(
        (one) => gap && resetsNode(one.cause) && overlap(one, { ...gap, toMs: startedMs }),
      );
      return isBlind ? { fromMs: startedMs, toMs: Math.min(readyMs, endedMs) } : [];
    });
    return { silent, empty: [...empty.map((gap) => prolong(gap, REACTION_MS)), ...blindStarts] };
  }

  #findTasks(): TaskLife[] {
    const byTask = <Kind extends 'ready' | 'signalled' | 'vanished' | 'crashed'>(kind: Kind) =>
      new Map(
        eventsOf(this.history, kind).map((event) => [(event as { task: string }).task, event]),
      );
    const [ready, crashed] = [byTask('ready'), byTask('crashed')];
    const [signalled, vanished] = [byTask('signalled'), byTask('vanished')];
    const cuts = eventsOf(this.history, 'fault').filter(
      ({ fault }) => fault.kind === 'power-cut' || fault.kind === 'restore',
    );
    return eventsOf(this.history, 'started').map((started) => {
      const { task: id, slot, service, node, atMs: startedMs } = started;
      // A task can still start while the processes of its host are being killed.
      const cut = cuts.find(
        ({ fault, beganMs }) => fault.node === node && startedMs < beganMs + fault.durationMs,
      );
      const killedMs = Math.min(crashed.get(id)?.atMs ?? NEVER, cut?.beganMs ?? NEVER);
      const endedMs = Math.min(killedMs, (signalled.get(id) ?? vanished.get(id))?.atMs ?? NEVER);
      const loss = this.outagesOf(node)
        .filter(({ cause }) => cause !== 'reboot') // Its drain must have stopped all tasks.
        .flatMap(lossOf)
        .find(
          (span) =>
            startedMs < span.toMs - REACTION_MS && isWithin(endedMs, prolong(span, PROXY_DELAY_MS)),
        );
      const { addresses = [], atMs: readyMs = NEVER } = ready.get(id) ?? {};
      const lostMs = endedMs === killedMs ? killedMs : (loss?.fromMs ?? NEVER);
      return { id, slot, service, node, addresses, startedMs, readyMs, endedMs, lostMs };
    });
  }
}

function portOf({ client, sourcePort, route }: Exchange): string {
  return `${client} ${sourcePort} ${route.family} ${route.port}`;
}

function connectionOf(exchange: Exchange): string {
  return `${portOf(exchange)} ${exchange.route.host} ${exchange.openedMs}`;
}

/** Returns the time in which a task must take new connections. No event marks a drain's start. */
function dutyOf({ readyMs, endedMs, lostMs, stoppedBy }: TaskLife): Span {
  const drainedMs = stoppedBy ? Math.max(stoppedBy.beganMs, endedMs - PLANNED_STOP_MS) : endedMs;
  return { fromMs: readyMs, toMs: Math.min(lostMs, drainedMs) };
}

/**
 * Checks whether a task has ended during an operation that calls for its end.
 *
 * @param outages - Outages that can delay the task's start.
 */
function mustStop(
  event: OperationEvent,
  task: TaskLife,
  all: readonly TaskLife[],
  outages: readonly Outage[],
): boolean {
  const { operation, beganMs } = event;
  if (!isWithin(task.endedMs, spanOf(event))) return false;
  // A task that was assigned just before an operation can still start, or wait for an outage's end.
  const onset = { fromMs: beganMs, toMs: beganMs + REACTION_MS };
  const waits = outages.filter((one) => overlap(one, onset));
  const dueMs = Math.max(beganMs, ...waits.map(({ toMs }) => toMs)) + REACTION_MS;
  const startsEarly = (one: TaskLife) => one.startedMs < dueMs;
  if (drains(operation, task.node)) return startsEarly(task);
  if (!('service' in operation) || operation.service !== task.service) return false;
  const own = all.filter((one) => one.service === task.service);
  const old = own.filter((one) => one.startedMs < beganMs);
  const replacesLoss = ({ slot }: TaskLife) =>
    (old.findLast((one) => one.slot === slot)?.lostMs ?? NEVER) < beganMs;
  const mayBeOld = (one: TaskLife) => old.includes(one) || (startsEarly(one) && replacesLoss(one));
  if (operation.kind === 'update') return mayBeOld(task);
  if (operation.kind === 'canary')
    return operation.isPromoted ? mayBeOld(task) : !old.includes(task);
  const staying = own.filter((one) => mayBeOld(one) && one.endedMs > task.endedMs);
  return mayBeOld(task) && staying.length >= operation.replicas;
}

function findTenures(history: readonly Event[]): Tenure[] {
  const changes = Map.groupBy(eventsOf(history, 'holder'), (one) => `${one.node} ${one.address}`);
  return [...changes.values()].flatMap((own) =>
    own.flatMap(({ node, address, isHeld, atMs }, index) =>
      isHeld ? { node, address, fromMs: atMs, toMs: own[index + 1]?.atMs ?? NEVER } : [],
    ),
  );
}

/** Checks whether a task has ended at the restore of a backup that is older than the task. */
export function isForgotten(
  { history, operations }: Timeline,
  { startedMs, endedMs }: TaskLife,
): boolean {
  return eventsOf(history, 'fault').some((event) => {
    if (event.fault.kind !== 'restore') return false;
    const backup = operations.findLast(
      ({ operation, atMs }) => operation.kind === 'backup' && atMs <= event.beganMs,
    );
    return (
      isWithin(startedMs, { fromMs: backup?.beganMs ?? NEVER, toMs: event.atMs }) &&
      isWithin(endedMs, prolong(spanOf(event), PROXY_DELAY_MS))
    );
  });
}
