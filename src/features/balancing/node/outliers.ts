import type { RoundTripOf } from '../../../core/distance.ts';
import { listChanges } from '../../../core/list-changes.ts';
import { AddressMap } from '../../../core/net/address-map.ts';
import { parseIp } from '../../../core/net/ip.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import type { Json } from '../../../core/store.ts';
import type { PortActivity, portActivityIn } from '../../../io/linux/listeners.ts';
import { pause } from '../../../node/common/pause.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import type { NodeQueries, QueryHandlers } from '../../../node/queries/node-queries.ts';
import type {
  BackendResults,
  ConnectionCounts,
} from '../../../protocol/messages/backend-results.ts';
import type { EjectionReason } from '../../../protocol/messages/ejection.ts';
import { OUTLIER_QUERIES } from '../../../protocol/messages/outlier-messages.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';
import type { FlowEvent } from '../../../routing-mesh/connections/flow-event.ts';
import { CHECK_MS, checkBackend, supports, watchRecovery } from './backend-check.ts';
import { EjectionBoard } from './ejection-board.ts';
import type { Suspect } from './outlier-detector.ts';
import { type Fault, OwnEjections } from './own-ejections.ts';
import { type ConnectionPeek, ServiceWatch } from './service-watch.ts';

/** Interval between two ticks of the detectors, while a connection waits for its outcome. */
const TICK_MS = 125;
/** Maximum number of checks that this node requests per tick. */
const TICK_CHECKS_MAX = 2;
/** Maximum number of checks of local backends at a time. */
const RUNNING_CHECKS_MAX = 64;
/** Timeout of a request for a check. */
const CHECK_TIMEOUT_MS = CHECK_MS + 3_000;
/** Timeout after which the agent of an ejected backend counts as silent. */
const SILENT_AGENT_MS = 1_000;
/** Time that gossip gets to deliver an ejection, before this node's doubt ends. */
const GOSSIP_MS = 1_000;

export interface OutliersDeps {
  readonly scope: Scope;
  readonly portActivityIn: typeof portActivityIn;
  readonly view: EndpointIndex;
  readonly known: Pick<AssignmentCache, 'service' | 'services'>;
  readonly queries: Pick<NodeQueries, 'json' | 'serve'>;
  readonly connections: ConnectionPeek;
  readonly roundTripOf: RoundTripOf;
  readonly announce: (key: string, value: Json | undefined) => void;
  /** Called after a doubt has changed the index. */
  readonly onDoubt: () => void;
  /** Runs `work` with the network namespace of a local backend, unless the namespace is unknown. */
  readonly inNetnsOf: <Result>(
    taskId: string,
    work: (netnsPath: string) => Promise<Result>,
  ) => Promise<Result | undefined>;
}

/**
 * Outlier detection of a node. Watches the connections of this node's clients, asks the node of a
 * suspect backend for a check, and checks this node's backends for the others.
 */
export class Outliers implements BackendResults {
  /** Ejections of the whole cluster, for display. */
  readonly board: EjectionBoard;
  readonly #deps: OutliersDeps;
  readonly #own: OwnEjections;
  /** Watches by service ID. The map is BOUNDED by the assignments. */
  readonly #watches = new Map<string, ServiceWatch>();
  /** The same watches by VIP. The first event after a change of the services builds the map. */
  #byVip: AddressMap<ServiceWatch> | undefined;
  #services: readonly ServiceAssignment[] = [];
  /** Watches that need ticks. The set is BOUNDED by the assignments. */
  readonly #busy = new Set<ServiceWatch>();
  /** Services whose endpoints have just changed. A microtask empties the set. */
  readonly #touched = new Set<string>();
  /** Checks of local backends by task ID and port. The map is BOUNDED by RUNNING_CHECKS_MAX. */
  readonly #checks = new Map<string, Promise<EjectionReason | undefined>>();
  readonly #ticks: Loop;

  constructor(deps: OutliersDeps) {
    const { scope, view, known, queries, announce } = deps;
    this.#deps = deps;
    this.board = new EjectionBoard({ log: scope.log, view, known });
    this.#ticks = scope.loop('outlier detection', () => this.#tick());
    this.#own = new OwnEjections({
      clock: scope.clock,
      announce,
      pause,
      isFrozen: async (suspect) => (await this.#check(suspect)) === 'frozen',
    });
    view.follow({
      touched: (_, serviceId) => this.#touch(serviceId),
      ejectionsTouched: (serviceId) => this.#touch(serviceId),
      hostsTouched: () => {},
    });
    queries.serve(OUTLIER_QUERIES, this.#handlers());
    scope.own(this.#own);
  }

  counts(serviceId: string): ReadonlyMap<string, ConnectionCounts> {
    return this.#watches.get(serviceId)?.detector.counts ?? new Map();
  }

  servicesChanged(): void {
    const { known, view, roundTripOf } = this.#deps;
    if (known.services === this.#services) return;
    const { removed, added } = listChanges(this.#services, known.services);
    this.#services = known.services;
    this.#byVip = undefined;
    const ids = new Set(added.map(({ id }) => id));
    for (const { id } of removed) if (!ids.has(id) && this.#watches.delete(id)) this.#touch(id);
    for (const id of ids) {
      if (!this.#watches.has(id)) this.#watches.set(id, new ServiceWatch(view, id, roundTripOf));
      this.#touch(id);
    }
  }

  /** Takes an event of the data plane. An ordinary connection costs no allocation. */
  observe(event: FlowEvent): void {
    if (!event.hasVip) return;
    this.#byVip ??= this.#indexVips();
    const watch = this.#byVip.find(event.vip);
    if (watch === undefined || !watch.observe(event)) return;
    if (this.#busy.size === 0) this.#ticks.wake(TICK_MS);
    this.#busy.add(watch);
  }

  #indexVips(): AddressMap<ServiceWatch> {
    const byVip = new AddressMap<ServiceWatch>();
    for (const service of this.#services) {
      const watch = this.#watches.get(service.id);
      if (watch !== undefined) for (const vip of vipsOf(service)) byVip.set(parseIp(vip), watch);
    }
    return byVip;
  }

  #tick(): number | undefined {
    const { scope, connections, known } = this.#deps;
    const nowMs = scope.clock.nowMs();
    let checks = 0;
    for (const watch of this.#busy) {
      const { serviceId, detector } = watch;
      // A canary needs the outcome of silent connections, also while detection is off.
      const hasCanary = known.service(serviceId)?.balancing?.canary !== undefined;
      const mayCheck = watch.hasChoice && (this.#isOn(serviceId) || hasCanary);
      for (const { kind, ...suspect } of watch.tick(nowMs, connections, this.board.of(serviceId))) {
        if (kind === 'eject') this.#ejectUnchecked(watch, suspect);
        else if (mayCheck && checks++ < TICK_CHECKS_MAX) void this.#requestCheck(watch, suspect);
        else detector.checked(suspect, false, nowMs);
      }
      if (detector.isIdle) this.#busy.delete(watch);
    }
    return this.#busy.size > 0 ? TICK_MS : undefined;
  }

  /** Ejects a backend for a fault that no check has found, such as a firewall or a broken path. */
  #ejectUnchecked(watch: ServiceWatch, suspect: Suspect): void {
    const home = watch.homeOf(suspect.taskId);
    if (home === undefined || home.isSuspect) return; // Gossip handles the failure of a node.
    const ejecting = this.#deps.view.ejections.of(watch.serviceId)?.get(suspect.taskId);
    if (ejecting?.has(home.node)) return;
    const hasEnded = this.#watchAgent(home.node, watch.serviceId, suspect);
    this.#eject(watch, { ...suspect, isConfirmed: false, hasEnded });
  }

  /**
   * Returns a function that checks whether a node's agent was silent at the first call, and answers
   * again. A stalled or restarting agent forwards no SYN to its healthy tasks.
   */
  #watchAgent(node: string, serviceId: string, suspect: Suspect): Fault['hasEnded'] {
    const options = { body: { serviceId, ...suspect }, timeoutMs: SILENT_AGENT_MS };
    let wasSilent: boolean | undefined;
    return async () => {
      if (wasSilent === false) return false;
      const look = this.#deps.queries.json(node, OUTLIER_QUERIES.look, options);
      const isSilent = (await look.catch(() => undefined)) === undefined;
      wasSilent ??= isSilent;
      return wasSilent && !isSilent;
    };
  }

  #eject({ serviceId, hasChoice }: ServiceWatch, fault: Fault): void {
    const { scope } = this.#deps;
    if (!hasChoice || !this.#isOn(serviceId) || scope.isClosed) return;
    scope.detach('ejection', this.#own.eject(serviceId, fault));
  }

  /** Has a backend's node take a first look, which clears most. Else avoids it during the check. */
  async #requestCheck(watch: ServiceWatch, suspect: Suspect): Promise<void> {
    const { queries, scope } = this.#deps;
    const { serviceId } = watch;
    const node = watch.homeOf(suspect.taskId)?.node;
    const options = { body: { serviceId, ...suspect }, timeoutMs: CHECK_TIMEOUT_MS };
    let fault: string | undefined;
    try {
      if (node === undefined) return;
      const look = await queries.json(node, OUTLIER_QUERIES.look, options);
      if (!look.isSuspect) return;
      await this.#doubting(serviceId, suspect, async () => {
        ({ fault } = await queries.json(node, OUTLIER_QUERIES.check, options));
        if (fault !== undefined) await scope.pause(GOSSIP_MS);
      });
    } catch (error) {
      scope.log.debug({ node, error: String(error) }, 'cannot have a backend checked');
    } finally {
      watch.detector.checked(suspect, fault === 'frozen', scope.clock.nowMs());
    }
  }

  /** Avoids a backend during `work`, unless that would divert clients who need their own backend. */
  async #doubting(
    serviceId: string,
    { taskId }: Suspect,
    work: () => Promise<void>,
  ): Promise<void> {
    const { known, view, onDoubt } = this.#deps;
    if (known.service(serviceId)?.balancing?.policy === 'client') return await work();
    view.doubt(serviceId, taskId, true);
    onDoubt();
    try {
      await work();
    } finally {
      view.doubt(serviceId, taskId, false);
      onDoubt();
    }
  }

  #handlers(): QueryHandlers<typeof OUTLIER_QUERIES> {
    return {
      look: async ({ body: suspect }) => {
        const activity = await this.#look(suspect);
        return { isSuspect: activity !== undefined && supports(activity, suspect) };
      },
      check: async ({ body: { serviceId, ...suspect } }) => {
        const watch = this.#watches.get(serviceId);
        const isLocal = () => watch?.homeOf(suspect.taskId)?.isSelf === true;
        if (watch === undefined || !isLocal()) return {};
        const fault = this.#own.reasonOf(serviceId, suspect.taskId) ?? (await this.#check(suspect));
        if (fault !== undefined && isLocal()) {
          const hasEnded = watchRecovery(() => this.#look(suspect), fault);
          this.#eject(watch, { ...suspect, reason: fault, isConfirmed: true, hasEnded });
        }
        return { fault };
      },
    };
  }

  /** Checks a local backend. Nodes that ask at the same time share one check. */
  async #check(suspect: Suspect): Promise<EjectionReason | undefined> {
    const key = `${suspect.taskId}/${suspect.port}`;
    const running = this.#checks.get(key);
    if (running !== undefined || this.#checks.size >= RUNNING_CHECKS_MAX) return await running;
    const look = () => this.#look(suspect);
    const check = checkBackend({ look, pause: (ms) => this.#deps.scope.pause(ms) }, suspect);
    this.#checks.set(key, check);
    return await check.finally(() => this.#checks.delete(key));
  }

  async #look({ taskId, port }: Suspect): Promise<PortActivity | undefined> {
    try {
      return await this.#deps.inNetnsOf(taskId, (path) => this.#deps.portActivityIn(path, port));
    } catch (error) {
      this.#deps.scope.log.debug(
        { taskId, error: String(error) },
        'cannot read the sockets of a task',
      );
      return undefined;
    }
  }

  #isOn(serviceId: string): boolean {
    const service = this.#deps.known.service(serviceId);
    return service !== undefined && service.balancing?.outlierDetection !== false;
  }

  #touch(serviceId: string): void {
    this.#watches.get(serviceId)?.outdate();
    const isEjecting = this.#deps.view.ejections.of(serviceId) !== undefined;
    if (!isEjecting && !this.#own.has(serviceId) && !this.board.has(serviceId)) return;
    // The index is still in the middle of its change.
    if (this.#touched.size === 0) queueMicrotask(() => this.#followTouched());
    this.#touched.add(serviceId);
  }

  #followTouched(): void {
    for (const serviceId of this.#touched) {
      this.#touched.delete(serviceId);
      const watch = this.#isOn(serviceId) ? this.#watches.get(serviceId) : undefined;
      this.#own.keep(serviceId, watch?.taskIds ?? new Set());
      this.board.update(serviceId);
    }
  }
}

function vipsOf({ vips, ingressVip, ingressVip6, http }: ServiceAssignment): string[] {
  const internal = vips.flatMap(({ address, address6 }) => [address, address6]);
  return [...internal, ingressVip, ingressVip6, http?.vip].filter((vip) => vip !== undefined);
}
