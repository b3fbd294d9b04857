import type { PortName } from '../../core/service-spec.ts';
import type { PortAssignment, TaskAssignment } from '../../manager/protocol/session-protocol.ts';
import type { TaskPortName } from './task-port-address.ts';

/** A port of this host that leads to one of its tasks (publish mode `host`). */
export interface TaskPort extends PortAssignment {
  readonly taskId: string;
  readonly taskName: string;
  readonly serviceId: string;
  /** Whether the task can be reached by IPv6 as well. */
  readonly hasIpv6: boolean;
}

/** A published port that this host cannot serve. */
export interface PortConflict {
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
  /** What has it already, for instance `nginx (pid 123)`. */
  readonly holder: string;
}

/** Names what listens on the given ports of this host; free ports are not in the result. */
export type PortHolders = (ports: readonly PortName[]) => Promise<ReadonlyMap<PortName, string>>;

/** Listeners of this host at one time. */
interface HostView {
  /** Holders of the ports that a task asks for by number. */
  readonly holders: ReadonlyMap<PortName, string>;
  /** Listening ports by protocol, for ports that the node chooses. */
  readonly listening: ReadonlyMap<string, ReadonlySet<number>>;
  readonly range: { readonly first: number; readonly last: number };
}

/** What {@link TaskPorts} works with. */
export interface TaskPortsDeps {
  /** Names what listens on ports of this host; free ones are not in the result. */
  readonly portHolders: PortHolders;
  /** Ports of this host that something listens on. */
  readonly listeningPorts: (protocol: 'tcp' | 'udp') => Promise<ReadonlySet<number>>;
  /** Where ports are taken from that a service does not choose. */
  readonly portRange: () => Promise<{ readonly first: number; readonly last: number }>;
  /** Ports published in `ingress` mode, which are every node's. */
  readonly published: () => readonly PortAssignment[];
}

/**
 * Which ports of this host lead to which of its tasks. It says so and chooses; that packets follow is the
 * business of {@link HostInterface} and of the tables.
 */
export class TaskPorts {
  readonly #deps: TaskPortsDeps;
  /** By name. BOUNDED by the ports of this node's tasks. */
  readonly #ports = new Map<PortName, TaskPort>();
  /** Ports that a task was refused. BOUNDED: each is looked at again, and forgotten once it is free. */
  readonly #refused = new Map<PortName, PortConflict>();
  /** Where to look for the next port that nobody chose: one that was used lately comes last. */
  #next = 0;

  constructor(deps: TaskPortsDeps) {
    this.#deps = deps;
  }

  /** All of them. */
  get all(): readonly TaskPort[] {
    return [...this.#ports.values()];
  }

  /** Ports that tasks were refused because something else has them. */
  get refused(): readonly PortConflict[] {
    return [...this.#refused.values()];
  }

  /**
   * Gives a task the ports that it asks for. Repeatable.
   *
   * @param kept - What an earlier agent gave it: these it has already.
   * @throws {Error} naming the port and what has it; the task has none then
   */
  async claim(
    task: TaskAssignment,
    kept: readonly PortAssignment[],
  ): Promise<readonly PortAssignment[]> {
    const asked = (task.hostPorts ?? []).map((port, index) => {
      const before = kept[index];
      return { port, before: before !== undefined && isAsAsked(before, port) ? before : undefined };
    });
    const wanted = asked.flatMap(({ port, before }) => (before === undefined ? [port] : []));
    const host = await this.#look(wanted);
    // No await from here on: what is free now is free when it is taken.
    try {
      return asked.map(({ port, before }) =>
        before === undefined ? this.#find(task, port, host) : this.#take(task, before),
      );
    } catch (error) {
      this.release(task.id);
      throw error;
    }
  }

  /** Takes its ports from a task. @returns whether it had any */
  release(taskId: string): boolean {
    const before = this.#ports.size;
    for (const [name, port] of this.#ports) if (port.taskId === taskId) this.#ports.delete(name);
    return this.#ports.size < before;
  }

  /** Looks whether what tasks were refused is free by now. */
  async lookAgain(): Promise<void> {
    if (this.#refused.size === 0) return;
    const holders = await this.#deps.portHolders([...this.#refused.keys()]);
    for (const [name, { protocol, port }] of this.#refused) {
      const holder = holders.get(name);
      if (holder === undefined) this.#refused.delete(name);
      else this.#refused.set(name, { protocol, port, holder });
    }
  }

  /** Reads what listens on this host, once for all of `ports`. */
  async #look(ports: readonly PortAssignment[]): Promise<HostView> {
    const { portHolders, listeningPorts, portRange } = this.#deps;
    const holders = await portHolders(ports.filter((port) => !isOpen(port)).map(nameOf));
    const listening = new Map<string, ReadonlySet<number>>(); // BOUNDED by the protocols
    for (const protocol of new Set(ports.filter(isOpen).map((port) => port.protocol))) {
      listening.set(protocol, await listeningPorts(protocol));
    }
    return { holders, listening, range: await portRange() };
  }

  #find(task: TaskAssignment, asked: PortAssignment, host: HostView): PortAssignment {
    if (isOpen(asked)) return this.#choose(task, asked, host);
    const taken = this.#take(task, asked);
    const { protocol, publishedPort: port } = asked;
    const holder = host.holders.get(nameOf(asked));
    if (holder === undefined) {
      this.#refused.delete(nameOf(asked));
      return taken;
    }
    this.#refused.set(nameOf(asked), { protocol, port, holder });
    throw refusal(asked, holder);
  }

  #choose(task: TaskAssignment, asked: PortAssignment, host: HostView): PortAssignment {
    const { protocol } = asked;
    const { first, last } = host.range;
    const published = new Set(this.#deps.published().map(nameOf));
    const count = last - first + 1;
    for (let tried = 0; tried < count; tried += 1) {
      const publishedPort = first + ((this.#next + tried) % count);
      const port = { ...asked, publishedPort };
      const name = nameOf(port);
      if (host.listening.get(protocol)?.has(publishedPort) === true) continue;
      if (published.has(name) || this.#ports.has(name)) continue;
      this.#next = publishedPort + 1 - first;
      return this.#take(task, port);
    }
    throw new Error(
      `Cannot publish ${asked.targetPort}/${protocol} on this host: no port from ${first} to ${last} is free`,
    );
  }

  #take(task: TaskAssignment, { protocol, targetPort, publishedPort }: PortAssignment) {
    const port: PortAssignment = { protocol, targetPort, publishedPort };
    const known = this.#ports.get(nameOf(port));
    if (known !== undefined && known.taskId !== task.id) {
      throw refusal(port, `task ${known.taskName}`);
    }
    const { id: taskId, name: taskName, serviceId } = task;
    const hasIpv6 = task.attachments[0]?.address6 !== undefined;
    this.#ports.set(nameOf(port), { ...port, taskId, taskName, serviceId, hasIpv6 });
    return port;
  }
}

function isAsAsked(port: PortAssignment, asked: PortAssignment): boolean {
  return (
    port.protocol === asked.protocol &&
    port.targetPort === asked.targetPort &&
    (asked.publishedPort === 0 || port.publishedPort === asked.publishedPort)
  );
}

function refusal({ protocol, publishedPort }: TaskPortName, holder: string): Error {
  return new Error(
    `Cannot publish port ${publishedPort}/${protocol} of this host: ${holder} has it`,
  );
}

/** Tells whether the node chooses the number. */
function isOpen({ publishedPort }: PortAssignment): boolean {
  return publishedPort === 0;
}

/** The name of a port of this host, such as `tcp/8080`. */
export function nameOf({ protocol, publishedPort }: TaskPortName): PortName {
  return `${protocol}/${publishedPort}`;
}
