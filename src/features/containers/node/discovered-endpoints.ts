import { errorText } from '../../../core/coded-error.ts';
import { shortId } from '../../../core/phrases.ts';
import type { Scope } from '../../../core/scope.ts';
import type { EngineContainer } from '../../../io/docker/engine-objects.ts';
import type { EndpointPorts, Membership } from '../../../node/tasks/endpoint-ports.ts';
import type { DiscoveredContainer, LabelRefusal } from '../../../protocol/session-protocol.ts';
import {
  type LabelPlacement,
  type LabelSurroundings,
  placeContainer,
  type SeenContainer,
} from '../driver/label-placement.ts';
import {
  type AddedInterface,
  type DiscoveredInterfaces,
  ownerOf,
  type WantedInterface,
} from './discovered-interfaces.ts';

/** Delay before a failed interface is retried. Any change triggers the retry earlier. */
const RETRY_DELAY_MS = 2_000;

/** State of a container that joins a service by label, saved across agent restarts. */
export interface DiscoveredRecord {
  readonly id: string;
  readonly membership?: Membership;
  /** PID of the container's process, once that process listens on its ports. */
  readonly listeningPid?: number;
  /** Names of the labels that the container has from its image. */
  readonly inherited?: readonly string[];
  /** Interface that the agent added to the container. */
  readonly made?: AddedInterface;
  readonly others?: readonly AddedInterface[];
  /** Last report of the container. Absent for a task of Docker Swarm, and from earlier versions. */
  readonly report?: DiscoveredContainer;
}

/** Returns the saved reports, or undefined if an earlier version saved containers without them. */
export function savedReports(
  records: readonly DiscoveredRecord[],
): readonly DiscoveredContainer[] | undefined {
  const members = records.filter(({ membership, made }) => membership && !made?.isSwarmTask);
  const reports = members.flatMap(({ report }) => report ?? []);
  return reports.length === members.length ? reports : undefined;
}

/** Status of a container that joins a service by label, for display to operators. */
export interface DiscoveredStatus {
  readonly id: string;
  readonly name: string;
  /** Name of the container's service. Undefined if the container's labels are invalid. */
  readonly service: string | undefined;
  readonly network: string | undefined;
  /** Address that the agent gave the container. Undefined if the agent added no interface. */
  readonly address: string | undefined;
  readonly state: 'refused' | 'waiting' | Membership['state'];
  /** Reasons why the agent cannot apply the container's labels. */
  readonly problems: readonly string[];
}

export interface DiscoveredEndpointsDeps {
  readonly scope: Scope;
  /** Returns the labelled containers, or undefined until the engine has listed them. */
  readonly containers: () => readonly SeenContainer[] | undefined;
  readonly surroundings: () => LabelSurroundings;
  readonly ports: Pick<EndpointPorts, 'join' | 'describe' | 'has'>;
  readonly interfaces: Pick<DiscoveredInterfaces, 'make' | 'reopen' | 'remove'>;
  /** Waits until a container is ready to accept its service's flows on the given TCP ports. */
  readonly listening: (
    container: SeenContainer,
    serviceId: string,
    ports: readonly number[],
  ) => Promise<void>;
  /** Saves the state of the discovered containers across an agent restart. Never rejects. */
  readonly save: (records: readonly DiscoveredRecord[]) => Promise<void>;
  /** Called when the manager needs a new report of the containers that join services by label. */
  readonly reported: () => void;
}

interface DiscoveredEntry {
  /** Undefined once the container has stopped, or its labels no longer apply. */
  seen: SeenContainer | undefined;
  placement: LabelPlacement | undefined;
  /** Interfaces that the agent added. The list is BOUNDED by the networks of the service. */
  made: readonly AddedInterface[];
  isWorking: boolean;
  /** Error message of the last failed attempt to create or remove the container's interface. */
  failure: string | undefined;
  cancelRetry: (() => void) | undefined;
  /** PID of the container process for which the readiness check was started. */
  awaitedPid: number | undefined;
  listeningPid: number | undefined;
  /** Text of the container's last logged problems, kept to avoid repeating the log line. */
  loggedProblems: string | undefined;
}

/** Service and network that a container has joined through its `weft.*` labels. */
type MemberPlacement = Extract<LabelPlacement, { readonly kind: 'member' }>;

/**
 * Reconciler of the containers that join a service by `weft.*` labels. One that is not on the
 * service's network gets an interface there. Otherwise only its announcement changes.
 */
export class DiscoveredEndpoints {
  readonly #deps: DiscoveredEndpointsDeps;
  readonly #scope: Scope;
  /** Entries by container id. BOUNDED by the watched containers and those in cleanup. */
  readonly #entries = new Map<string, DiscoveredEntry>();
  /** Manager's reasons for rejecting labels. BOUNDED by the manager's response. */
  #refusals: readonly LabelRefusal[] = [];
  #reported = '[]';
  #saved = '[]';

  constructor(deps: DiscoveredEndpointsDeps) {
    this.#deps = deps;
    this.#scope = deps.scope.child();
  }

  /**
   * Restores the saved interfaces and memberships, which apply until Docker lists its containers.
   * Releases the interfaces of containers that no longer exist.
   */
  async restore(records: readonly DiscoveredRecord[]): Promise<void> {
    this.#reported = JSON.stringify(savedReports(records) ?? null);
    for (const { id, membership, listeningPid, made: first, others = [] } of records) {
      const made = first === undefined ? [] : [first, ...others];
      const entry = { ...newEntry(), made, listeningPid };
      this.#deps.ports.join(id, membership);
      this.#entries.set(id, entry);
      for (const one of made) await this.#reopen(entry, one);
    }
  }

  async #reopen(entry: DiscoveredEntry, made: AddedInterface): Promise<void> {
    try {
      await this.#deps.interfaces.reopen(made);
    } catch (error) {
      const fields = { container: made.name, error: String(error) };
      this.#scope.log.info(fields, 'interface of a discovered container is gone');
      await this.#removeInterface(entry, made);
    }
  }

  async #removeInterface(entry: DiscoveredEntry, made: AddedInterface): Promise<void> {
    entry.made = entry.made.filter((one) => one !== made);
    await this.#deps.interfaces.remove(made);
  }

  /** Reconciles all containers, after any change of containers, services or networks. */
  changed(): void {
    const containers = this.#deps.containers();
    if (containers === undefined || this.#scope.isClosed) return;
    const surroundings = this.#deps.surroundings();
    const gone = new Set(this.#entries.keys());
    for (const seen of containers) {
      const { id } = seen.container;
      const placement = placeContainer(seen, surroundings);
      if (placement === undefined) continue;
      gone.delete(id);
      const entry = this.#entries.get(id) ?? newEntry();
      this.#entries.set(id, entry);
      entry.seen = seen;
      entry.placement = placement;
    }
    for (const id of gone) {
      const entry = this.#entries.get(id);
      if (entry !== undefined) Object.assign(entry, { seen: undefined, placement: undefined });
    }
    for (const [id, entry] of this.#entries) this.#reconcile(id, entry);
    this.#reportAndSave();
  }

  /** Records and logs the manager's reasons for rejecting the `weft.*` labels of containers. */
  refused(refusals: readonly LabelRefusal[]): void {
    this.#refusals = refusals;
    for (const [id, entry] of this.#entries) this.#logProblems(id, entry);
  }

  /** Undefined until Docker has listed its containers. */
  get reports(): readonly DiscoveredContainer[] | undefined {
    if (this.#deps.containers() === undefined) return undefined;
    return [...this.#entries].flatMap(([id, entry]) => this.#reportOf(id, entry) ?? []);
  }

  #reportOf(id: string, entry: DiscoveredEntry): DiscoveredContainer | undefined {
    const { placement } = entry;
    if (placement === undefined || placement.kind === 'refused') return undefined;
    if (placement.kind === 'member' && placement.isSwarmTask) return undefined;
    const { report } = placement;
    return { ...report, serves: report.serves && this.#isServing(id, entry) };
  }

  /** Returns the PID of a container, as the engine reports the PID. */
  pidOf(id: string): number | undefined {
    return this.#entries.get(id)?.seen?.container.pid;
  }

  get status(): readonly DiscoveredStatus[] {
    return [...this.#entries].flatMap(([id, entry]): DiscoveredStatus[] => {
      const { seen, placement, made } = entry;
      if (seen === undefined || placement === undefined) return [];
      const report = placement.kind === 'refused' ? undefined : placement.report;
      return [
        {
          id,
          name: seen.container.name,
          service: report?.service,
          network: report?.network,
          address: made[0]?.address,
          state: placement.kind === 'member' ? stateOf(entry, placement) : placement.kind,
          problems: this.#problemsOf(id, entry),
        },
      ];
    });
  }

  /** Checks whether an interface that the agent added has an address on a network. */
  isUsed(networkId: string, address: string): boolean {
    for (const { made } of this.#entries.values()) {
      if (made.some((one) => one.networkId === networkId && one.address === address)) return true;
    }
    return false;
  }

  /** Removes the interfaces that the agent added to containers. */
  async removeAll(): Promise<void> {
    await this.#scope.close();
    for (const [id, { made }] of this.#entries) {
      this.#deps.ports.join(id, undefined);
      for (const one of made) await this.#deps.interfaces.remove(one);
    }
    this.#entries.clear();
    await this.#deps.save([]);
  }

  /** Brings a container's membership and interfaces to the desired state. */
  #reconcile(id: string, entry: DiscoveredEntry): void {
    this.#awaitPorts(id, entry);
    const { placement } = entry;
    const membership = placement?.kind === 'member' ? membershipOf(entry, placement) : undefined;
    this.#deps.ports.join(id, membership);
    this.#rename(entry);
    this.#logProblems(id, entry);
    if (!entry.isWorking) void this.#reconcileInterface(id, entry);
  }

  /** Removes and creates interfaces, one at a time, until they are as desired. */
  async #reconcileInterface(id: string, entry: DiscoveredEntry): Promise<void> {
    entry.isWorking = true;
    entry.cancelRetry?.();
    while (!this.#scope.isClosed) {
      const wanted = desiredInterfacesOf(entry);
      const surplus = firstNotIn(entry.made, wanted);
      const missing = firstNotIn(wanted, entry.made);
      if (surplus === undefined && missing === undefined) break;
      try {
        if (surplus !== undefined) await this.#removeInterface(entry, surplus);
        else if (missing !== undefined) {
          const made = await this.#deps.interfaces.make(missing);
          entry.made = [...entry.made, made];
          // The container may have been renamed while its interface was being created.
          this.#rename(entry);
        }
        entry.failure = undefined;
      } catch (error) {
        entry.failure = errorText(error);
        this.#logProblems(id, entry);
        if (wanted.map(placeOf).join() === desiredInterfacesOf(entry).map(placeOf).join()) {
          entry.cancelRetry = this.#scope.after(RETRY_DELAY_MS, () => this.#reconcile(id, entry));
          break;
        }
      }
      this.#reportAndSave();
    }
    entry.isWorking = false;
    if (entry.made.length === 0 && entry.placement === undefined) this.#forget(id, entry);
  }

  #forget(id: string, entry: DiscoveredEntry): void {
    entry.cancelRetry?.();
    if (this.#entries.get(id) === entry) this.#entries.delete(id);
  }

  /** Keeps a container out of balancing until it is ready on the ports of `weft.port`. */
  #awaitPorts(id: string, entry: DiscoveredEntry): void {
    const { seen, placement } = entry;
    if (seen === undefined || placement?.kind !== 'member') return;
    const { pid } = seen.container;
    if (entry.awaitedPid === pid || placement.state !== 'active') return;
    entry.awaitedPid = pid;
    const ports = placement.report.ports.filter(({ protocol }) => protocol === 'tcp');
    if (ports.length === 0) {
      entry.listeningPid = pid;
      return;
    }
    const targets = ports.map(({ targetPort }) => targetPort);
    void this.#deps.listening(seen, placement.serviceId, targets).then(() => {
      if (this.#scope.isClosed || entry.awaitedPid !== pid) return;
      entry.listeningPid = pid;
      this.#reconcile(id, entry);
      this.#reportAndSave();
    });
  }

  /** Checks whether a container is active, and has an endpoint on the network. */
  #isServing(id: string, entry: DiscoveredEntry): boolean {
    const { placement } = entry;
    if (placement?.kind !== 'member' || stateOf(entry, placement) !== 'active') return false;
    return this.#deps.ports.has(id, placement.networkId);
  }

  #rename(entry: DiscoveredEntry): void {
    const { made, seen } = entry;
    if (seen === undefined || made.every(({ name }) => name === seen.container.name)) return;
    const { container } = seen;
    entry.made = made.map((one) => ({ ...one, name: container.name, names: namesOf(container) }));
    for (const one of entry.made) this.#deps.ports.describe(ownerOf(one));
  }

  #problemsOf(id: string, { placement, failure }: DiscoveredEntry): readonly string[] {
    const reason =
      placement === undefined || placement.kind === 'member' ? undefined : placement.reason;
    const refusals = this.#refusals.filter(({ containerId }) => containerId === id);
    return [reason, failure, ...refusals.map(({ message }) => message)].filter(
      (problem) => problem !== undefined,
    );
  }

  /** Logs a container's problems if they changed since they were last logged. */
  #logProblems(id: string, entry: DiscoveredEntry): void {
    const { seen } = entry;
    const problems = this.#problemsOf(id, entry);
    const text = problems.join('; ');
    if (seen === undefined || text === (entry.loggedProblems ?? '')) return;
    entry.loggedProblems = text;
    if (text === '') return;
    const { name } = seen.container;
    const { log } = this.#scope;
    // A container usually waits only briefly for its service or network, so log no warning.
    if (entry.placement?.kind === 'waiting')
      log.info({ container: name, id, problems }, 'discovered container is waiting');
    else log.warn({ container: name, id, problems }, 'cannot apply the labels of a container');
  }

  /** Reports to the manager and saves to disk, each only after a change. */
  #reportAndSave(): void {
    if (this.#scope.isClosed) return;
    const reported = JSON.stringify(this.reports ?? []);
    if (reported !== this.#reported) {
      this.#reported = reported;
      this.#deps.reported();
    }
    const records = this.#records();
    const saved = JSON.stringify(records);
    if (saved === this.#saved) return;
    this.#saved = saved;
    void this.#deps.save(records);
  }

  #records(): readonly DiscoveredRecord[] {
    return [...this.#entries].flatMap(([id, entry]): DiscoveredRecord[] => {
      const { placement, listeningPid } = entry;
      const [made, ...others] = entry.made;
      if (made === undefined && placement?.kind !== 'member') return [];
      const report = this.#reportOf(id, entry);
      return [
        {
          id,
          ...(report === undefined ? {} : { report }),
          ...(entry.seen?.inherited?.length ? { inherited: entry.seen.inherited } : {}),
          ...(made === undefined ? {} : { made }),
          ...(others.length === 0 ? {} : { others }),
          ...(listeningPid === undefined ? {} : { listeningPid }),
          ...(placement?.kind === 'member' ? { membership: membershipOf(entry, placement) } : {}),
        },
      ];
    });
  }
}

function newEntry(): DiscoveredEntry {
  return {
    seen: undefined,
    placement: undefined,
    made: [],
    isWorking: false,
    failure: undefined,
    cancelRetry: undefined,
    awaitedPid: undefined,
    listeningPid: undefined,
    loggedProblems: undefined,
  };
}

/** Returns the interfaces that the agent should add to a container. The first one carries DNS. */
function desiredInterfacesOf({ seen, placement }: DiscoveredEntry): readonly WantedInterface[] {
  if (seen === undefined || placement?.kind !== 'member' || placement.isOnNetwork) return [];
  const { id, name, sandboxKey, dns } = seen.container;
  const { networkId, otherNetworkIds = [], report, hasNames, isSwarmTask } = placement;
  const names = namesOf(seen.container);
  // Docker's default bridge network has no embedded DNS server.
  const hasEngineResolver = seen.container.endpoints.some((one) => one.networkName !== 'bridge');
  const common = { id, name, names, sandboxKey, service: report.service };
  return [
    {
      ...common,
      networkId,
      ...(hasNames ? {} : { asksNames: dns, hasEngineResolver }),
      ...(isSwarmTask === undefined ? {} : { isSwarmTask }),
    },
    ...otherNetworkIds.map((other, at) => ({ ...common, networkId: other, position: at + 1 })),
  ];
}

/** Returns a text that identifies an interface by its namespace, its position and its network. */
function placeOf({ sandboxKey, position = 0, networkId }: WantedInterface): string {
  return `${sandboxKey} ${position} ${networkId}`;
}

/** Returns the first of `interfaces` whose place none of `others` has. */
function firstNotIn<Interface extends WantedInterface>(
  interfaces: readonly Interface[],
  others: readonly WantedInterface[],
): Interface | undefined {
  return interfaces.find((one) => others.every((other) => placeOf(other) !== placeOf(one)));
}

/** Returns the DNS names of a container on its network, excluding the service's name. */
function namesOf({ id, name, hostname }: EngineContainer): readonly string[] {
  return [...new Set([name, shortId(id), hostname])].filter((one) => one !== '');
}

function membershipOf(entry: DiscoveredEntry, placement: MemberPlacement): Membership {
  const { serviceId, networkId, otherNetworkIds = [], reserve, weight } = placement;
  const state = stateOf(entry, placement);
  return {
    serviceId,
    networkId,
    state,
    ...(otherNetworkIds.length === 0 ? {} : { otherNetworkIds }),
    ...(reserve === undefined ? {} : { reserve }),
    ...(weight === undefined ? {} : { weight }),
  };
}

/** An otherwise active container stays `warm` until its process listens on its ports. */
function stateOf(
  { seen, listeningPid }: DiscoveredEntry,
  { state }: MemberPlacement,
): Membership['state'] {
  const listens = listeningPid !== undefined && listeningPid === seen?.container.pid;
  return state === 'active' && !listens ? 'warm' : state;
}
