import { invariant } from '../../core/invariant.ts';
import type { MemberChange } from '../../gossip/effects.ts';
import type { MemberView } from '../../gossip/member.ts';
import type { DiskSpace } from '../../io/linux/file-system.ts';
import type { RefusedClient } from '../../io/nftables/published-port-table.ts';
import type { AddressHolder } from '../../protocol/address-holders.ts';
import type { NodeReport } from '../../protocol/messages/dashboard-messages.ts';
import type { FailedCheck } from '../../protocol/messages/doctor-examination.ts';
import type { EjectionLookup } from '../../protocol/messages/ejection.ts';
import type { ShutdownReport } from '../../protocol/messages/host-messages.ts';
import type { WeftStatus } from '../../protocol/messages/status-messages.ts';
import type { VolumeReport } from '../../protocol/messages/volume-reports.ts';
import type {
  AssignmentSet,
  DiscoveredContainer,
  FeatureMessage,
  LabelRefusal,
  NodeDescription,
  TaskAssignment,
  TaskStatusReport,
} from '../../protocol/session-protocol.ts';

/** Containers that weft did not start, and that join a service by their labels. */
export interface LabelledContainers {
  /** Undefined while the containers are unknown. */
  readonly reports: readonly DiscoveredContainer[] | undefined;
  readonly status: NonNullable<WeftStatus['labelled']>;
  /** Takes the leader's reasons for rejecting labels. */
  refused(refusals: readonly LabelRefusal[]): void;
}

/** Calls of a node into a feature. `NodeLifecycle` shows their order. */
export interface Hooks {
  /** Reads the files that need no assignments. Precedes the first report, also if those are lost. */
  open?(): Promise<void>;
  /** Reads the previous agent's files. The saved assignments are defined. */
  loadSaved?(): void | Promise<void>;
  /** Reopens endpoints while packets still queue in the kernel. All features restore at once. */
  restore?(): Promise<void>;
  /** Runs as soon as the packet threads read. */
  forwarding?(): void;
  /** Runs last in a start, when gossip runs and the ports are published. */
  start?(): void;
  /** Takes assignments before the packet threads get them. */
  define?(assignments: AssignmentSet, before: AssignmentSet | undefined): void;
  /** Runs when the packet threads have the assignments, and before tasks start. */
  defined?(): void;
  published?(assignments: AssignmentSet): void;
  /** Resolves, in the order of the calls, once the feature has tried the published assignments. */
  applied?(): Promise<void> | undefined;
  /** Returns the reason why that has failed, such as "it cannot …", until a retry succeeds. */
  applyFault?(): string | undefined;
  /** Runs before the node stops or leaves, while all of it still works. May run twice. */
  handOver?(): Promise<void>;
  /** Drains the node for `weft prepare-shutdown`. */
  prepareShutdown?(): Promise<ShutdownReport>;
  /** Removes what would outlive the agent, after the tasks and in reverse order of the list. */
  leave?(): Promise<void>;

  /** Follows a change of the gossiped endpoints, VTEPs or member states. */
  viewChanged?(): void;
  memberChanged?(change: MemberChange, member: MemberView): void;
  sessionChanged?(isOpen: boolean): void;
  /** Receives each request of a manager's part. A newer leader may send an unknown `kind`. */
  requested?(message: FeatureMessage): void;
  taskChanged?(status: TaskStatusReport): void;
  /** Keeps flows from a started task until the result resolves. */
  delayStart?(task: TaskAssignment): Promise<void> | undefined;
  /** Keeps a drained task serving while others can replace it. Resolves to true if it has waited. */
  delayStop?(task: TaskAssignment): Promise<boolean>;
  /** Learns of a client that a restricted port has refused. Packet threads never see it. */
  clientRefused?(client: RefusedClient): void;
  /** Handles the loss of an endpoint's interface. Returns false if the owner is not its own. */
  interfaceGone?(ownerId: string): boolean;

  /** Runs `work` in the network namespace of an endpoint's owner, if the feature knows it. */
  inNetnsOf?<Result>(
    ownerId: string,
    work: (netnsPath: string) => Promise<Result>,
  ): Promise<Result | undefined>;
  /** Extends the description that the leader gets. */
  describe?(node: NodeDescription): NodeDescription;
  /** Checks whether facts for the description are on their way. Init and join wait for them. */
  awaitsFacts?(): boolean;
  /** Returns the IDs of networks for which the node must keep spare addresses. */
  leasedNetworks?(): Iterable<string>;
  labelled?(): LabelledContainers;
  volumes?(): VolumeReport;
  /** Returns the space of the engine's data directory. */
  engineSpace?(): Promise<DiskSpace | undefined>;
  /** Returns the HTTP requests of about the last minute, for the dashboard. */
  recentRequests?(): NodeReport['http'];
  /** Tells this host's manager which node holds each floating address. */
  addressHolders?(): readonly AddressHolder[];
  /** Tells this host's manager of a task's current ejection. */
  readonly ejectionOf?: EjectionLookup;
  /** Returns fields of `weft status`. */
  status?(): Partial<WeftStatus>;
  /** Returns findings for `weft status` and the dashboard. Each names its remedy. */
  problems?(): readonly string[];
  /** Runs checks for `weft doctor`. The text of a failed check completes "On HOST, …". */
  check?(): Promise<readonly FailedCheck[]>;
}

/** Feature of a running node. `api` serves the feature's routes, the host and later features. */
export type Running<Api> = Hooks & { readonly api: Api };

interface Key<Api> {
  readonly name: string;
  create(...context: never[]): Running<Api>;
}

/** Features of one node, in the order of their creation. */
export class FeatureSet {
  readonly #byFeature = new Map<Key<unknown>, Running<unknown>>();
  readonly #all: Hooks[] = [];

  get all(): readonly Hooks[] {
    return this.#all;
  }

  get labelled(): LabelledContainers[] {
    return this.#all.flatMap((one) => one.labelled?.() ?? []);
  }

  get applyFault(): string | undefined {
    return this.#all.flatMap((one) => one.applyFault?.() ?? [])[0];
  }

  /** See {@link Hooks.applied}. */
  applied(): Promise<unknown> {
    return Promise.all(this.#all.map((one) => one.applied?.()));
  }

  /** See {@link Hooks.handOver}. */
  async handOver(): Promise<void> {
    for (const one of this.#all) await one.handOver?.();
  }

  /** See {@link Hooks.delayStart}. */
  delayStart(task: TaskAssignment): Promise<unknown> | undefined {
    const waits = this.#all.flatMap((one) => one.delayStart?.(task) ?? []);
    return waits.length === 0 ? undefined : Promise.all(waits);
  }

  /** See {@link Hooks.delayStop}. */
  async delayStop(task: TaskAssignment): Promise<boolean> {
    return (await Promise.all(this.#all.map((one) => one.delayStop?.(task)))).includes(true);
  }

  /** Returns a hook that at most one feature has. */
  hook<Name extends keyof Hooks>(name: Name): Hooks[Name] | undefined {
    return this.#all.find((one) => one[name] !== undefined)?.[name];
  }

  add<Api>(feature: Key<Api>, running: Running<Api>): void {
    this.#byFeature.set(feature, running);
    this.#all.push(running);
  }

  use<Api>(feature: Key<Api>): Api {
    const running = this.#byFeature.get(feature);
    invariant(running !== undefined, `${feature.name} stands earlier in the list of features`);
    return running.api as Api;
  }
}
