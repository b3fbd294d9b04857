import { dynamicPortRange, listeningPorts } from '../../io/linux/listeners.ts';
import type {
  AssignmentSet,
  NetworkAssignment,
  PortAssignment,
  TaskAssignment,
} from '../../manager/protocol/session-protocol.ts';
import type { StepFailed } from '../common/shared-deps.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { NodeTables } from '../tables/node-tables.ts';
import { type PortConflict, type TaskPort, TaskPorts } from '../tables/task-ports.ts';
import {
  HOST_DEVICE,
  HostInterface,
  type HostInterfaceDeps,
  type HostInterfaceOptions,
} from './host-interface.ts';
import type { HostReconciler } from './host-reconciler.ts';
import type { NetworkConflict } from './host-route-plan.ts';

/** What {@link PortPublisher} work with. */
export interface PortPublisherDeps extends HostInterfaceDeps {
  readonly known: Pick<AssignmentCache, 'networks' | 'services'>;
  readonly tables: Pick<NodeTables, 'define' | 'isBalancing'>;
  /** Watches what published ports need of this host. */
  readonly reconciler: Pick<HostReconciler, 'add'>;
  /** Does a step when those before it are done, and says what has failed. */
  readonly inTurn: (what: string, step: () => Promise<void>) => void;
  readonly failed: StepFailed;
  /** Aborted when the node is closed: ports stay as they are from then on. */
  readonly signal: AbortSignal;
}

/** How the host's own port is set up; the manager says the rest. */
export type PortPublisherOptions = Omit<HostInterfaceOptions, 'address' | 'subnet' | 'ipv6'>;

/** How often a published port that something else held is tried again, and a network's addresses. */
const RETRY_MS = 10_000;
const WHAT = 'published ports';

/**
 * The ports of this host that lead to services and to tasks: the host's own port into the mesh, who has which
 * of the host's ports, and what is in their way. Tasks and their networks do not depend on them.
 */
export class PortPublisher implements HostPorts {
  readonly #deps: PortPublisherDeps;
  readonly #options: PortPublisherOptions;
  readonly #taskPorts: TaskPorts;
  /** Undefined until a manager has said this node's address on the ingress network. */
  #hostPort: HostInterface | undefined;
  readonly #retrying: NodeJS.Timeout;
  /** The last change has failed: it is tried again. */
  #hasFailed = false;
  /** Functions that end the watch over parts of the host. */
  #watches: readonly (() => Promise<void>)[] = [];

  constructor(deps: PortPublisherDeps, options: PortPublisherOptions) {
    const { known, portHolders, signal } = deps;
    this.#deps = deps;
    this.#options = options;
    this.#taskPorts = new TaskPorts({
      portHolders,
      listeningPorts,
      portRange: dynamicPortRange,
      published: () => known.services.flatMap(({ ports }) => ports),
    });
    this.#retrying = setInterval(() => this.#retry(), RETRY_MS);
    signal.addEventListener('abort', () => clearInterval(this.#retrying), { once: true });
  }

  /** Ports of this host that lead to one of its tasks. */
  get ofTasks(): readonly TaskPort[] {
    return this.#taskPorts.all;
  }

  /** Ports that are asked for, and that something else has. */
  get conflicts(): readonly PortConflict[] {
    return [...(this.#hostPort?.conflicts ?? []), ...this.#taskPorts.refused];
  }

  /** Networks that this host has other uses for the addresses of. */
  get networkConflicts(): readonly NetworkConflict[] {
    return this.#hostPort?.networkConflicts ?? [];
  }

  /** Id of the host's own port among the ports of the data plane. */
  get hostPortId(): number | undefined {
    return this.#hostPort?.portId;
  }

  /** Opens the host's own port and sets up its routes: tasks need no more than that of this host. */
  async prepare(assignments: AssignmentSet): Promise<void> {
    await this.open(assignments);
    try {
      await this.#setUp();
      await this.#hostPort?.reach(assignments.networks);
    } catch (error) {
      this.#hasFailed = true;
      this.#deps.failed(error, WHAT);
    }
  }

  /** Opens the host's own port, once there is to be one, and makes what is assigned lead there. */
  async publish(assignments: AssignmentSet): Promise<void> {
    await this.open(assignments);
    try {
      await this.#bringUp(assignments);
    } catch (error) {
      this.#hasFailed = true;
      this.#deps.failed(error, WHAT);
    }
  }

  async #bringUp(assignments: Pick<AssignmentSet, 'networks' | 'services'>): Promise<void> {
    await this.#setUp();
    await this.#lead(assignments);
    this.#hasFailed = false;
  }

  /** Sets the host's own port up, and watches over it from then on. */
  async #setUp(): Promise<void> {
    const { reconciler, signal } = this.#deps;
    const isFirst = await this.#hostPort?.setUp();
    if (isFirst !== true || signal.aborted) return;
    this.#watches = this.#hostPort?.parts().map((part) => reconciler.add(part)) ?? [];
  }

  /** Leaves the host's state as it is from now on, once a repair under way is done. */
  async endWatch(): Promise<void> {
    await Promise.all(this.#watches.map((end) => end()));
    this.#watches = [];
  }

  /** Opens the host's own port, once there is to be one. Nothing leads there yet, but what an earlier agent made. */
  async open(assignments: AssignmentSet): Promise<void> {
    const { networks, ingressAddress: address, ingressAddress6 } = assignments;
    const ingress = networks.find((network) => network.ingress);
    if (this.#hostPort !== undefined || ingress === undefined || address === '') return;
    const { subnet } = ingress;
    const place = { address, subnet, ...ipv6Ingress(ingress, ingressAddress6) };
    try {
      this.#hostPort = await HostInterface.open(this.#deps, { ...this.#options, ...place });
    } catch (error) {
      this.#deps.failed(error, WHAT);
    }
  }

  /** See {@link HostPorts.claim}. The tasks of an earlier agent are led to by what it left, until all is complete. */
  async claim(
    task: TaskAssignment,
    kept: readonly PortAssignment[],
  ): Promise<readonly PortAssignment[]> {
    const ports = await this.#taskPorts.claim(task, kept);
    if (ports.length > 0 && this.#deps.tables.isBalancing) await this.#leadToTasks();
    return ports;
  }

  /** See {@link HostPorts.release}. */
  async release(taskId: string): Promise<void> {
    const { signal, failed } = this.#deps;
    if (!this.#taskPorts.release(taskId) || signal.aborted) return;
    await this.#leadToTasks().catch((error: unknown) => failed(error, WHAT));
  }

  /** The engine has made its firewall, which lets nothing of this through. */
  async passEngine(): Promise<void> {
    await this.#hostPort
      ?.passEngine()
      .catch((error: unknown) => this.#deps.failed(error, 'firewall of the engine'));
  }

  /** Takes everything away: this host is in no cluster any more. */
  async remove(): Promise<void> {
    await this.endWatch();
    await this.#hostPort?.remove();
    this.#hostPort = undefined;
  }

  /** Lets go of the host's own port, which no packet thread serves any more. All else stays for the next agent. */
  close(): void {
    this.#hostPort?.close();
  }

  #retry(): void {
    const hasConflicts = this.conflicts.length + this.networkConflicts.length > 0;
    if (!hasConflicts && !this.#hasFailed) return;
    this.#deps.inTurn(WHAT, async () => {
      await this.#taskPorts.lookAgain();
      await this.#bringUp(this.#deps.known);
    });
  }

  async #lead({ networks, services }: Pick<AssignmentSet, 'networks' | 'services'>): Promise<void> {
    await this.#hostPort?.reach(networks);
    await this.#hostPort?.publish(services, this.#taskPorts.all);
  }

  /** @throws {Error} if this host cannot publish ports */
  async #leadToTasks(): Promise<void> {
    if (this.#hostPort === undefined) {
      throw new Error(`Cannot publish ports: this host has no ${HOST_DEVICE}`);
    }
    await this.#deps.tables.define();
    await this.#hostPort.publish(this.#deps.known.services, this.#taskPorts.all);
  }
}

function ipv6Ingress(
  { subnet6 }: NetworkAssignment,
  address: string | undefined,
): Pick<HostInterfaceOptions, 'ipv6'> {
  if (subnet6 === undefined || address === undefined) return {};
  return { ipv6: { address, subnet: subnet6 } };
}

/** Makes ports of this host lead to its tasks. */
export interface HostPorts {
  /**
   * Gives a task the ports that it asks for. Repeatable.
   *
   * @param kept - What an earlier agent gave it.
   * @throws {Error} if something else has one of them; the task has none then
   */
  claim(task: TaskAssignment, kept: readonly PortAssignment[]): Promise<readonly PortAssignment[]>;
  release(taskId: string): Promise<void>;
}
