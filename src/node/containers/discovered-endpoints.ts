import type { Log } from '../../core/capabilities.ts';
import {
  type LabelPlacement,
  type LabelSurroundings,
  placeContainer,
  type SeenContainer,
} from '../../docker/label-placement.ts';
import type { EngineContainer } from '../../io/docker/engine-objects.ts';
import type { DiscoveredContainer, LabelRefusal } from '../../manager/protocol/session-protocol.ts';
import type { EndpointPorts, Membership } from '../tasks/endpoint-ports.ts';
import {
  type AddedInterface,
  type DiscoveredInterfaces,
  ownerOf,
  type WantedInterface,
} from './discovered-interfaces.ts';

/** After an interface could not be made, if nothing changes before. */
const RETRY_MS = 2_000;

/** What is known of a labelled container, for the next agent. */
export interface DiscoveredRecord {
  readonly id: string;
  readonly membership?: Membership;
  /** Its process that listens on its ports. */
  readonly listeningPid?: number;
  /** The interface that this agent has added to it. */
  readonly made?: AddedInterface;
}

/** A container with labels of weft, as operators see it. */
export interface DiscoveredStatus {
  readonly id: string;
  readonly name: string;
  /** Undefined if its labels cannot be read. */
  readonly service: string | undefined;
  readonly network: string | undefined;
  /** The one that this agent gave it; undefined if it has none of this agent. */
  readonly address: string | undefined;
  readonly state: 'refused' | 'waiting' | Membership['state'];
  /** What is in the way of what its labels ask for; empty if nothing is. */
  readonly problems: readonly string[];
}

/** What {@link DiscoveredEndpoints} works with. */
export interface DiscoveredEndpointsDeps {
  readonly log: Log;
  /** Containers whose labels name a service; undefined while the engine has not told of them. */
  readonly containers: () => readonly SeenContainer[] | undefined;
  readonly surroundings: () => LabelSurroundings;
  readonly ports: Pick<EndpointPorts, 'join' | 'describe' | 'has'>;
  readonly interfaces: Pick<DiscoveredInterfaces, 'make' | 'reopen' | 'remove'>;
  /** Resolves when a container takes flows of its service, which come to these TCP ports. */
  readonly listening: (
    container: SeenContainer,
    serviceId: string,
    ports: readonly number[],
  ) => Promise<void>;
  /** Keeps what the next agent needs; a failure is not told here. */
  readonly save: (records: readonly DiscoveredRecord[]) => Promise<void>;
  /** Told that {@link DiscoveredEndpoints.reports} is another. */
  readonly reported: () => void;
}

/**
 * Containers of the engine as parts of the services that their labels name: whatever changes - a container,
 * the services and networks of the cluster - this brings interfaces and announcements to what follows from
 * it. One that the engine has put on the network is only described anew; others get an interface there.
 */
export class DiscoveredEndpoints {
  readonly #deps: DiscoveredEndpointsDeps;
  /** By id of the container. BOUNDED by the containers that are followed, and those that are being left. */
  readonly #entries = new Map<string, DiscoveredEntry>();
  /** What the manager does not do for containers of this node. BOUNDED by the manager. */
  #refusals: readonly LabelRefusal[] = [];
  #reported = '[]';
  #saved = '[]';
  #isClosed = false;

  constructor(deps: DiscoveredEndpointsDeps) {
    this.#deps = deps;
  }

  /**
   * Takes over what an earlier agent has made, as it was, until the engine tells more. What is gone with its
   * container is given up.
   */
  async restore(records: readonly DiscoveredRecord[]): Promise<void> {
    for (const { id, membership, listeningPid, made } of records) {
      const entry = { ...newEntry(), made, listeningPid };
      this.#deps.ports.join(id, membership);
      this.#entries.set(id, entry);
      if (made === undefined) continue;
      try {
        await this.#deps.interfaces.reopen(made);
      } catch (error) {
        const fields = { container: made.name, error: String(error) };
        this.#deps.log.info(fields, 'interface of a labelled container is gone');
        entry.made = undefined;
        await this.#deps.interfaces.remove(made);
      }
    }
  }

  /** Containers, services, networks or what the engine has of them may be others. */
  changed(): void {
    const containers = this.#deps.containers();
    if (containers === undefined || this.#isClosed) return;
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
    for (const [id, entry] of this.#entries) this.#settle(id, entry);
    this.#keep();
  }

  /** What the manager does not do of what labels ask for. */
  refused(refusals: readonly LabelRefusal[]): void {
    this.#refusals = refusals;
    for (const [id, entry] of this.#entries) this.#say(id, entry);
  }

  /** What the manager is told of; undefined while the engine has not told of its containers. */
  get reports(): readonly DiscoveredContainer[] | undefined {
    if (this.#deps.containers() === undefined) return undefined;
    return [...this.#entries].flatMap(([id, entry]): DiscoveredContainer[] => {
      const { placement } = entry;
      if (placement === undefined || placement.kind === 'refused') return [];
      const { report } = placement;
      return [{ ...report, serves: report.serves && this.#isThere(id, entry) }];
    });
  }

  /** All of them, for operators. */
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
          address: made?.address,
          state: placement.kind === 'member' ? stateOf(entry, placement) : placement.kind,
          problems: this.#problemsOf(id, entry),
        },
      ];
    });
  }

  /** Whether this agent has given an address of a network to a container. */
  isUsed(networkId: string, address: string): boolean {
    for (const { made } of this.#entries.values()) {
      if (made?.networkId === networkId && made.address === address) return true;
    }
    return false;
  }

  /** Takes all interfaces away: this node leaves its cluster. */
  async removeAll(): Promise<void> {
    this.close();
    for (const [id, { made }] of this.#entries) {
      this.#deps.ports.join(id, undefined);
      if (made !== undefined) await this.#deps.interfaces.remove(made);
    }
    this.#entries.clear();
    await this.#deps.save([]);
  }

  /** Changes nothing any more; what was made stays for the next agent. */
  close(): void {
    this.#isClosed = true;
    for (const { retry } of this.#entries.values()) clearTimeout(retry);
  }

  /** Brings what is said of a container, and its interface, to what they are to be. */
  #settle(id: string, entry: DiscoveredEntry): void {
    this.#awaitPorts(id, entry);
    const { placement } = entry;
    const membership = placement?.kind === 'member' ? membershipOf(entry, placement) : undefined;
    this.#deps.ports.join(id, membership);
    this.#rename(entry);
    this.#say(id, entry);
    if (!entry.isWorking) void this.#work(id, entry);
  }

  /** One thing after the other, until the interface is as it is to be. */
  async #work(id: string, entry: DiscoveredEntry): Promise<void> {
    entry.isWorking = true;
    clearTimeout(entry.retry);
    while (!this.#isClosed) {
      const wanted = wantedOf(entry);
      const { made } = entry;
      if (isSamePlace(wanted, made)) break;
      try {
        if (made !== undefined) {
          entry.made = undefined;
          await this.#deps.interfaces.remove(made);
        } else if (wanted !== undefined) {
          entry.made = await this.#deps.interfaces.make(wanted);
          // Its container may have got another name meanwhile.
          this.#rename(entry);
        }
        entry.failure = undefined;
      } catch (error) {
        entry.failure = error instanceof Error ? error.message : String(error);
        this.#say(id, entry);
        if (isSamePlace(wanted, wantedOf(entry))) {
          entry.retry = setTimeout(() => this.#settle(id, entry), RETRY_MS);
          break;
        }
      }
      this.#keep();
    }
    entry.isWorking = false;
    if (entry.made === undefined && entry.placement === undefined) this.#forget(id, entry);
  }

  #forget(id: string, entry: DiscoveredEntry): void {
    clearTimeout(entry.retry);
    if (this.#entries.get(id) === entry) this.#entries.delete(id);
  }

  /** A container gets its first flow when it is ready on the TCP ports that its label says. */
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
      if (this.#isClosed || entry.awaitedPid !== pid) return;
      entry.listeningPid = pid;
      this.#settle(id, entry);
      this.#keep();
    });
  }

  /** Whether flows reach it: it has its end on the network, and takes them there. */
  #isThere(id: string, entry: DiscoveredEntry): boolean {
    const { placement } = entry;
    if (placement?.kind !== 'member' || stateOf(entry, placement) !== 'active') return false;
    return this.#deps.ports.has(id, placement.networkId);
  }

  #rename(entry: DiscoveredEntry): void {
    const { made, seen } = entry;
    if (made === undefined || seen === undefined || made.name === seen.container.name) return;
    const { container } = seen;
    entry.made = { ...made, name: container.name, names: namesOf(container) };
    this.#deps.ports.describe(ownerOf(entry.made));
  }

  #problemsOf(id: string, { placement, failure }: DiscoveredEntry): readonly string[] {
    const reason =
      placement === undefined || placement.kind === 'member' ? undefined : placement.reason;
    const refusals = this.#refusals.filter(({ containerId }) => containerId === id);
    return [reason, failure, ...refusals.map(({ message }) => message)].filter(
      (problem) => problem !== undefined,
    );
  }

  /** Says once what is in the way. */
  #say(id: string, entry: DiscoveredEntry): void {
    const { seen } = entry;
    const problems = this.#problemsOf(id, entry);
    const text = problems.join('; ');
    if (seen === undefined || text === (entry.said ?? '')) return;
    entry.said = text;
    if (text === '') return;
    const { name } = seen.container;
    const { log } = this.#deps;
    // What is waited for mostly comes at once.
    if (entry.placement?.kind === 'waiting')
      log.info({ container: name, id, problems }, 'labelled container waits');
    else log.warn({ container: name, id, problems }, 'labels of a container are not followed');
  }

  /** Reports and keeps what has changed. */
  #keep(): void {
    if (this.#isClosed) return;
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
      const { made, placement, listeningPid } = entry;
      if (made === undefined && placement?.kind !== 'member') return [];
      return [
        {
          id,
          ...(made === undefined ? {} : { made }),
          ...(listeningPid === undefined ? {} : { listeningPid }),
          ...(placement?.kind === 'member' ? { membership: membershipOf(entry, placement) } : {}),
        },
      ];
    });
  }
}

/** Of an id, as the engine shows it. */
const SHORT_ID_CHARS = 12;

/** One container whose labels name a service, and what was made of it. */
export interface DiscoveredEntry {
  /** Undefined once it does not run any more, or is none of the labels' business. */
  seen: SeenContainer | undefined;
  placement: LabelPlacement | undefined;
  made: AddedInterface | undefined;
  isWorking: boolean;
  /** Why it has no interface though it should. */
  failure: string | undefined;
  retry: NodeJS.Timeout | undefined;
  /** Its process that is waited for, or was, until it listens on its ports. */
  awaitedPid: number | undefined;
  listeningPid: number | undefined;
  /** What was said in the log last. */
  said: string | undefined;
}

/** A place as a part of a service. */
export type MemberPlacement = Extract<LabelPlacement, { readonly kind: 'member' }>;

/** One of which nothing is known. */
export function newEntry(): DiscoveredEntry {
  return {
    seen: undefined,
    placement: undefined,
    made: undefined,
    isWorking: false,
    failure: undefined,
    retry: undefined,
    awaitedPid: undefined,
    listeningPid: undefined,
    said: undefined,
  };
}

/** The interface that a container is to have of this agent; undefined if none. */
export function wantedOf({ seen, placement }: DiscoveredEntry): WantedInterface | undefined {
  if (seen === undefined || placement?.kind !== 'member' || placement.isOnNetwork) return undefined;
  const { id, name, sandboxKey, dns } = seen.container;
  const { networkId, report } = placement;
  const names = namesOf(seen.container);
  // The engine's default bridge has no DNS server.
  const hasEngineResolver = seen.container.endpoints.some((one) => one.networkName !== 'bridge');
  return {
    id,
    name,
    names,
    sandboxKey,
    networkId,
    service: report.service,
    ...(placement.hasNames ? {} : { asksNames: dns, hasEngineResolver }),
  };
}

/** Whether both are one interface, or there is none of either. */
export function isSamePlace(
  a: WantedInterface | undefined,
  b: WantedInterface | undefined,
): boolean {
  return a?.sandboxKey === b?.sandboxKey && a?.networkId === b?.networkId;
}

/** What a container is found by on its network, besides its service. */
export function namesOf({ id, name, hostname }: EngineContainer): readonly string[] {
  return [...new Set([name, id.slice(0, SHORT_ID_CHARS), hostname])].filter((one) => one !== '');
}

/** What is said of a container that is part of a service. */
export function membershipOf(entry: DiscoveredEntry, placement: MemberPlacement): Membership {
  const { serviceId, networkId, weight } = placement;
  const state = stateOf(entry, placement);
  return { serviceId, networkId, state, ...(weight === undefined ? {} : { weight }) };
}

/** Whether it takes flows: one whose process does not listen yet is as good as starting. */
export function stateOf(
  { seen, listeningPid }: DiscoveredEntry,
  { state }: MemberPlacement,
): Membership['state'] {
  const listens = listeningPid !== undefined && listeningPid === seen?.container.pid;
  return state === 'active' && !listens ? 'warm' : state;
}
