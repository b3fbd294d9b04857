import { Worker } from 'node:worker_threads';
import type { Log } from '../../core/capabilities.ts';
import { formatIp, type Ip } from '../../core/ip.ts';
import type { ZoneChange, ZoneNetwork, ZoneNode } from '../../dns/zone.ts';
import { ZoneDiffer } from '../../dns/zone-differ.ts';
import { close, mallocTrim, onceReadable } from '../linux/ffi.ts';
import { workerUrl } from '../worker-url.ts';
import type { DnsCommand, DnsEvent, DnsWorkerData, ForwardOptions } from './dns-commands.ts';
import { type DnsCounter, DnsCounters } from './dns-counters.ts';
import type { EngineResolver } from './engine-resolvers.ts';
import { RESOLV_CONF_PATHS, type ResolvConfPaths } from './host-resolvers.ts';
import { type DnsListen, type DnsListenState, ListenSet } from './listen-set.ts';

/** A thread that has died starts again after so long. */
const RESTART_MS = 1_000;

/** What a {@link DnsServer} needs, and how it forwards. */
export interface DnsServerOptions {
  readonly log: Log;
  /** As Docker's resolver by default: the host's resolvers, names of one label too. */
  readonly forward?: Partial<ForwardOptions>;
  /** Where the host's resolvers are found. */
  readonly resolvConfPaths?: ResolvConfPaths;
  /** Runs before the thread starts. Names that are set during the call are in place for the first query. */
  readonly beforeStart?: () => void;
}

/**
 * The DNS server of a node: it answers for what has a name on weft's networks, and asks others for the rest.
 * It runs on a thread of its own, so that neither the control thread nor the packet threads wait for it, nor
 * it for them. The thread starts at the first query or at {@link DnsServer.prepare}, and ends with the last address.
 *
 * What it is told it keeps, and answers from that for as long as it is told nothing else.
 */
export class DnsServer {
  readonly #log: Log;
  readonly #resolvConfPaths: ResolvConfPaths;
  readonly #beforeStart: (() => void) | undefined;
  readonly #counters = new DnsCounters();
  readonly #differ = new ZoneDiffer();
  readonly #listens: ListenSet;
  readonly #waiting = new WaitingSockets(() => this.prepare());
  /** By the text of the address. BOUNDED by the askers that are told. */
  readonly #askers = new Map<string, Extract<ZoneChange, { kind: 'asker' }>>();
  /** Resolvers, keyed by the text of the container's address. BOUNDED by the containers of this host. */
  readonly #engineResolvers = new Map<string, EngineResolver>();
  #nodes: readonly ZoneNode[] = [];
  #forward: ForwardOptions;
  #worker: Worker | undefined;
  /** What the thread is told when this turn of the event loop is over. */
  #commands: DnsCommand[] = [];
  #isClosed = false;

  private constructor(options: DnsServerOptions) {
    const { log, forward, resolvConfPaths = RESOLV_CONF_PATHS, beforeStart } = options;
    this.#log = log;
    this.#beforeStart = beforeStart;
    this.#resolvConfPaths = resolvConfPaths;
    this.#forward = { forwardsSingleLabels: true, ...forward };
    this.#listens = new ListenSet(log, (command) => this.#tell(command));
  }

  /** A server that listens nowhere yet, and costs nothing. */
  static start(options: DnsServerOptions): DnsServer {
    return new DnsServer(options);
  }

  /**
   * Replaces all that is known of a network. Objects that are the same as last time are not looked at again:
   * who keeps those of what did not change pays for what did. Names of services are unique on a network.
   */
  setNetwork(network: ZoneNetwork): void {
    const changes = this.#differ.set(network);
    for (const change of changes) this.#tell(change);
  }

  removeNetwork(id: string): void {
    for (const change of this.#differ.remove(id)) this.#tell(change);
  }

  /** Replaces the nodes that have names. */
  setNodes(nodes: readonly ZoneNode[]): void {
    this.#nodes = nodes;
    this.#tell({ kind: 'nodes', nodes });
  }

  /**
   * Says which networks the one at `address` is on. Names of all are his to ask; without a word those of the
   * network that he asks from.
   *
   * @param networkIds - None takes it back.
   */
  setVisible(address: Ip, networkIds: readonly string[]): void {
    const asker = { kind: 'asker', address, networkIds } as const;
    if (networkIds.length > 0) this.#askers.set(formatIp(address), asker);
    else this.#askers.delete(formatIp(address));
    this.#tell(asker);
  }

  /**
   * Sets Docker's embedded DNS server of the container at `address`: queries of that container for names that weft does
   * not know go there. Undefined removes it.
   */
  setEngineResolver(address: Ip, resolver: EngineResolver | undefined): void {
    const client = formatIp(address);
    if (resolver === undefined) this.#engineResolvers.delete(client);
    else this.#engineResolvers.set(client, resolver);
    this.#tell({ kind: 'engine', client, ...(resolver === undefined ? {} : { resolver }) });
  }

  /** Changes how names that are none of ours are dealt with. What is remembered of others' is forgotten. */
  setForward(forward: Partial<ForwardOptions>): void {
    this.#forward = { forwardsSingleLabels: true, ...forward };
    this.#tell({ kind: 'forward', options: this.#forward });
  }

  /**
   * Listens on these addresses from now on, UDP and TCP, and on no others. An address need not be this host's
   * yet. One that is taken keeps no other back: it is tried again, at least every 5 s.
   *
   * @returns how it stands with each, in their order; later see {@link DnsServer.listening}
   */
  listen(wanted: readonly DnsListen[]): readonly DnsListenState[] {
    this.#listens.set(wanted);
    if (wanted.length === 0) void this.#endWorker();
    return this.#listens.states();
  }

  /** Starts the thread, so that the first query need not wait for the start. Does nothing without an address. */
  prepare(): void {
    if (this.#worker === undefined && !this.#listens.isEmpty) this.#startWorker();
  }

  /** How it stands with each address that was last given to {@link DnsServer.listen}. */
  listening(): readonly DnsListenState[] {
    return this.#listens.states();
  }

  /** What was counted since the start. */
  counters(): Readonly<Record<DnsCounter, number>> {
    return this.#counters.read();
  }

  /** Ends the thread and frees all ports. */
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
    const worker = new Worker(workerUrl(import.meta.url, './dns-worker'), { workerData: data });
    worker.unref();
    worker.on('message', ({ level, fields, message }: DnsEvent) =>
      this.#log[level](fields, message),
    );
    worker.on('error', (error: Error) => {
      this.#log.error({ error: error.message }, 'DNS thread died');
    });
    worker.on('exit', () => this.#ended(worker));
    this.#worker = worker;
    this.#commands = [];
    this.#tell({ kind: 'forward', options: this.#forward });
    this.#tell({ kind: 'nodes', nodes: this.#nodes });
    for (const change of [...this.#differ.all(), ...this.#askers.values()]) this.#tell(change);
    for (const [client, resolver] of this.#engineResolvers) {
      this.#tell({ kind: 'engine', client, resolver });
    }
    for (const command of this.#waiting.handOver()) this.#tell(command);
  }

  /** A thread that died by itself has closed its sockets: a new one gets new ones. */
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
    await worker?.terminate();
    if (worker !== undefined) mallocTrim(0); // nobody else would ask for what it has left
  }

  #tell(command: DnsCommand): void {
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

type ListenCommand = Extract<DnsCommand, { readonly kind: 'listen' }>;

interface Waiting {
  command: ListenCommand;
  /** Functions that end the watch over the sockets. */
  readonly cancels: readonly (() => void)[];
}

/** The sockets of a DNS server whose thread has not started. The kernel queues their queries and connections. */
export class WaitingSockets {
  readonly #onQuery: () => void;
  /** Sockets by the id of their command. BOUNDED by the addresses to listen on. */
  readonly #waiting = new Map<number, Waiting>();

  /** @param onQuery - Called when a datagram or a connection waits. */
  constructor(onQuery: () => void) {
    this.#onQuery = onQuery;
  }

  /** Applies a command about sockets in place of the thread. Ignores other commands. */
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

  /** Gives up all sockets, and returns the commands that pass the sockets to a thread. */
  handOver(): readonly DnsCommand[] {
    return [...this.#waiting.values()].map((waiting) => this.#release(waiting));
  }

  #release({ command, cancels }: Waiting): ListenCommand {
    for (const cancel of cancels) cancel();
    this.#waiting.delete(command.id);
    return command;
  }
}
