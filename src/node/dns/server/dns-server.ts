import type { Worker } from 'node:worker_threads';
import type { Log } from '../../../core/capabilities.ts';
import { formatIp, type Ip } from '../../../core/net/ip.ts';
import type { ZoneChange, ZoneNetwork, ZoneNode } from '../../../dns/zone.ts';
import { ZoneDiffer } from '../../../dns/zone-differ.ts';
import { RESOLV_CONF_PATHS, type ResolvConfPaths } from '../../../io/host-resolvers.ts';
import { close, mallocTrim, onceReadable } from '../../../io/linux/ffi.ts';
import { startFavored } from '../../../io/priority/agent-priority.ts';
import { DNS_THREAD_NAME } from '../../../io/priority/process-threads.ts';
import { startThread, stopThread } from '../../../io/threads/helper-threads.ts';
import { workerUrl } from '../../../io/worker-url.ts';
import type { DnsCommand, DnsEvent, DnsWorkerData, ForwardOptions } from './dns-commands.ts';
import { type DnsCounter, DnsCounters } from './dns-counters.ts';
import type { EngineResolver } from './engine-resolvers.ts';
import { type DnsListen, type DnsListenState, ListenSet } from './listen-set.ts';

/** Delay before a crashed DNS thread restarts. */
const RESTART_MS = 1_000;

export interface DnsServerOptions {
  readonly log: Log;
  /** The defaults match Docker: use the host's resolvers, and forward single-label names. */
  readonly forward?: Partial<ForwardOptions>;
  readonly resolvConfPaths?: ResolvConfPaths;
  /** Runs before the DNS thread starts. Records that it sets are there for the first query. */
  readonly beforeStart?: () => void;
}

type ListenCommand = Extract<DnsCommand, { readonly kind: 'listen' }>;

interface Waiting {
  command: ListenCommand;
  /** Functions that stop watching the UDP and TCP sockets for the first DNS query. */
  readonly cancels: readonly (() => void)[];
}

/**
 * DNS server of a node. It resolves names on weft's networks and forwards other queries to upstream
 * resolvers. The server has its own thread, so it neither blocks nor waits for the control and
 * packet threads. The thread starts at the first query or at {@link DnsServer.prepare}, and exits
 * when no listen address remains.
 *
 * The server keeps serving the last records that it received until they are replaced.
 */
export class DnsServer {
  /** Callback for a service whose tasks a response has named. Repeats at most every 10 s. */
  onTasks: (service: string) => void = () => {};
  readonly #log: Log;
  readonly #resolvConfPaths: ResolvConfPaths;
  readonly #beforeStart: (() => void) | undefined;
  readonly #counters = new DnsCounters();
  readonly #differ = new ZoneDiffer();
  readonly #listens: ListenSet;
  readonly #waiting = new WaitingSockets(() => this.prepare());
  /** Visible networks by client address. The map is BOUNDED by the clients of `setVisible`. */
  readonly #visibility = new Map<string, Extract<ZoneChange, { kind: 'asker' }>>();
  /** Docker's DNS servers by container address. The map is BOUNDED by this host's containers. */
  readonly #engineResolvers = new Map<string, EngineResolver>();
  /** Paths of network namespaces by container address. The map is BOUNDED by this host's containers. */
  readonly #namespaces = new Map<string, string>();
  #nodes: readonly ZoneNode[] = [];
  #forward: ForwardOptions;
  #worker: Worker | undefined;
  /** Commands to send to the DNS thread in one message, at the end of this event loop turn. */
  #commands: DnsCommand[] = [];
  #isClosed = false;

  private constructor(options: DnsServerOptions) {
    const { log, forward, resolvConfPaths = RESOLV_CONF_PATHS, beforeStart } = options;
    this.#log = log;
    this.#beforeStart = beforeStart;
    this.#resolvConfPaths = resolvConfPaths;
    this.#forward = { forwardsSingleLabels: true, ...forward };
    this.#listens = new ListenSet(log, (command) => this.#send(command));
  }

  /** Creates a DNS server. The server opens no sockets and starts no thread yet. */
  static start(options: DnsServerOptions): DnsServer {
    return new DnsServer(options);
  }

  /**
   * Replaces all DNS records of a network. Reuse unchanged service and endpoint objects from the
   * last call, because those are skipped without comparison. Service names must be unique within a
   * network.
   */
  setNetwork(network: ZoneNetwork): void {
    const changes = this.#differ.set(network);
    for (const change of changes) this.#send(change);
  }

  removeNetwork(id: string): void {
    for (const change of this.#differ.remove(id)) this.#send(change);
  }

  /** Replaces the list of cluster nodes whose host names the DNS server resolves. */
  setNodes(nodes: readonly ZoneNode[]): void {
    this.#nodes = nodes;
    this.#send({ kind: 'nodes', nodes });
  }

  /**
   * Sets the networks whose names a client may resolve. An empty list restores the default: only
   * the network that its query comes from.
   */
  setVisible(address: Ip, networkIds: readonly string[]): void {
    const asker = { kind: 'asker', address, networkIds } as const;
    if (networkIds.length > 0) this.#visibility.set(formatIp(address), asker);
    else this.#visibility.delete(formatIp(address));
    this.#send(asker);
  }

  /**
   * Registers Docker's embedded DNS server for the container at `address`, or removes it. That
   * server receives the container's queries for names that weft does not serve.
   */
  setEngineResolver(address: Ip, resolver: EngineResolver | undefined): void {
    const client = formatIp(address);
    if (resolver === undefined) this.#engineResolvers.delete(client);
    else this.#engineResolvers.set(client, resolver);
    this.#send({ kind: 'engine', client, ...(resolver === undefined ? {} : { resolver }) });
  }

  /**
   * Registers the network namespace of the container at `address`, or removes it. A container on
   * internal networks resolves outside names only if it has a default route through another network.
   */
  setNamespace(address: Ip, path: string | undefined): void {
    const client = formatIp(address);
    if (path === undefined) this.#namespaces.delete(client);
    else this.#namespaces.set(client, path);
    this.#send({ kind: 'namespace', client, path });
  }

  /** Replaces the forwarding settings and clears the cache of upstream responses. */
  setForward(forward: Partial<ForwardOptions>): void {
    this.#forward = { forwardsSingleLabels: true, ...forward };
    this.#send({ kind: 'forward', options: this.#forward });
  }

  /**
   * Replaces the set of listen addresses, for UDP and TCP. An address need not be assigned to this
   * host yet. An address in use does not block the others, and is retried at least every 5 s.
   *
   * @returns the state of each address, in the given order; {@link DnsServer.listening} returns
   *   later states
   */
  listen(wanted: readonly DnsListen[]): readonly DnsListenState[] {
    this.#listens.set(wanted);
    if (wanted.length === 0) void this.#endWorker();
    return this.#listens.states();
  }

  /** Starts the DNS thread early, to spare the first query the delay. Needs a listen address. */
  prepare(): void {
    if (this.#worker === undefined && !this.#listens.isEmpty) this.#startWorker();
  }

  /** Returns the bound port or the bind error of each listen address of the DNS server. */
  listening(): readonly DnsListenState[] {
    return this.#listens.states();
  }

  /** Returns the DNS server's counters, accumulated since the server started. */
  counters(): Readonly<Record<DnsCounter, number>> {
    return this.#counters.read();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#listens.set([]);
    await this.#endWorker();
  }

  #startWorker(): void {
    this.#beforeStart?.();
    const data: DnsWorkerData = {
      counters: this.#counters.memory,
      resolvConfPaths: this.#resolvConfPaths,
    };
    const entry = workerUrl(import.meta.url, './dns-worker');
    const worker = startFavored(() => startThread(entry, data, DNS_THREAD_NAME));
    worker.unref();
    worker.on('message', (event: DnsEvent) => {
      if ('tasksOf' in event) this.onTasks(event.tasksOf);
      else this.#log[event.level](event.fields, event.message);
    });
    worker.on('error', (error: Error) => {
      this.#log.error({ error: error.message }, 'DNS thread died');
    });
    worker.on('exit', () => this.#ended(worker));
    this.#worker = worker;
    this.#commands = [];
    this.#send({ kind: 'forward', options: this.#forward });
    this.#send({ kind: 'nodes', nodes: this.#nodes });
    for (const change of [...this.#differ.all(), ...this.#visibility.values()]) this.#send(change);
    for (const [client, resolver] of this.#engineResolvers) {
      this.#send({ kind: 'engine', client, resolver });
    }
    for (const [client, path] of this.#namespaces) this.#send({ kind: 'namespace', client, path });
    for (const command of this.#waiting.handOver()) this.#send(command);
  }

  /** Reopens the listen sockets, which an unexpected exit of the DNS thread has closed. */
  #ended(worker: Worker): void {
    if (this.#worker !== worker) return;
    this.#worker = undefined;
    const wanted = this.#listens.forget();
    setTimeout(() => {
      if (!this.#isClosed && this.#worker === undefined && this.#listens.isEmpty)
        this.listen(wanted);
    }, RESTART_MS).unref();
  }

  async #endWorker(): Promise<void> {
    const worker = this.#worker;
    this.#worker = undefined;
    if (worker === undefined) return;
    await stopThread(worker);
    mallocTrim(0); // Return the exited thread's free heap to the kernel.
  }

  #send(command: DnsCommand): void {
    if (this.#worker === undefined) {
      this.#waiting.apply(command);
      return;
    }
    if (this.#commands.length === 0) queueMicrotask(() => this.#flush());
    this.#commands.push(command);
  }

  #flush(): void {
    this.#worker?.postMessage(this.#commands);
    this.#commands = [];
  }
}

/** Sockets of a server whose thread has not started. The kernel queues their input. */
class WaitingSockets {
  readonly #onQuery: () => void;
  /** Sockets by listener ID. The map is BOUNDED by the number of listen addresses. */
  readonly #waiting = new Map<number, Waiting>();

  /** @param onQuery - Called when a datagram or a connection is pending. */
  constructor(onQuery: () => void) {
    this.#onQuery = onQuery;
  }

  /** Adds, updates or removes a listen address. Ignores other commands. */
  apply(command: DnsCommand): void {
    if (command.kind === 'listen') {
      const cancels = [command.udpFd, command.tcpFd].map((fd) => onceReadable(fd, this.#onQuery));
      this.#waiting.set(command.id, { command, cancels });
    } else if (command.kind === 'rescope') {
      const waiting = this.#waiting.get(command.id);
      if (waiting !== undefined) waiting.command = { ...waiting.command, scope: command.scope };
    } else if (command.kind === 'unlisten') {
      const waiting = this.#waiting.get(command.id);
      if (waiting === undefined) return;
      const { udpFd, tcpFd } = this.#release(waiting);
      close(udpFd);
      close(tcpFd);
    }
  }

  /** Stops watching the sockets, and returns the commands that pass them to the DNS thread. */
  handOver(): readonly DnsCommand[] {
    return [...this.#waiting.values()].map((waiting) => this.#release(waiting));
  }

  #release({ command, cancels }: Waiting): ListenCommand {
    for (const cancel of cancels) cancel();
    this.#waiting.delete(command.id);
    return command;
  }
}
