import type { Clock, Random } from '../../../core/capabilities.ts';
import { formatHostPort } from '../../../core/net/ip.ts';
import { type ForwardEffect, Forwarder } from '../../../dns/forwarder.ts';
import { RCODE, TYPE } from '../../../dns/protocol.ts';
import type { Query } from '../../../dns/query.ts';
import { type Reaction, Responder, type Sender } from '../../../dns/responder.ts';
import { answerFor } from '../../../dns/upstream-answer.ts';
import type { UpstreamAddress } from '../../../dns/upstreams.ts';
import { Zones } from '../../../dns/zones.ts';
import { HostResolvers, type ResolvConfPaths } from '../../../io/host-resolvers.ts';
import { ClientGateways } from './client-gateways.ts';
import { DatagramBatch } from './datagram-batch.ts';
import type { DnsCommand, DnsEvent, ForwardOptions } from './dns-commands.ts';
import type { DnsCounter, DnsCounters } from './dns-counters.ts';
import { DnsListener, type Incoming, type ListenerDelegate } from './dns-listener.ts';
import { EngineResolvers, isConclusive } from './engine-resolvers.ts';
import { type UpstreamDelegate, UpstreamSockets } from './upstream-sockets.ts';

const ASKED: ReadonlyMap<number, DnsCounter> = new Map([
  [TYPE.a, 'asked_a'],
  [TYPE.aaaa, 'asked_aaaa'],
  [TYPE.ptr, 'asked_ptr'],
  [TYPE.srv, 'asked_srv'],
]);
const ANSWERED: readonly (DnsCounter | undefined)[] = [
  'answered_noerror',
  'answered_formerr',
  'answered_servfail',
  'answered_nxdomain',
  'answered_notimp',
  'answered_refused',
];

export interface DnsServiceDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly counters: DnsCounters;
  readonly resolvConfPaths: ResolvConfPaths;
  readonly report: (event: DnsEvent) => void;
}

/** Interval between timeout checks of forwarded DNS queries. */
const TICK_MS = 50;
/** Interval between reports that responses keep naming the tasks of one service. */
const TASKS_REPORT_MS = 10_000;
const DNS_PORT = 53;

type Reply = Incoming['reply'];

/** Part of the DNS server that runs on the DNS thread: listeners, zones and forwarding. */
export class DnsService implements ListenerDelegate, UpstreamDelegate {
  readonly #deps: DnsServiceDeps;
  readonly #zones = new Zones();
  readonly #responder: Responder;
  /** DNS listeners, keyed by listener ID. The map is BOUNDED by the number of listen addresses. */
  readonly #listeners = new Map<number, DnsListener>();
  readonly #forwarder: Forwarder<Reply>;
  readonly #upstreams = new UpstreamSockets(this);
  readonly #engines = new EngineResolvers();
  readonly #gateways = new ClientGateways();
  readonly #batch = new DatagramBatch();
  /** Services that were reported in the current interval. The set is BOUNDED by the services. */
  readonly #reported = new Set<string>();
  #forward: ForwardOptions = { forwardsSingleLabels: true };
  #hostResolvers: HostResolvers | undefined;
  #tick: NodeJS.Timeout | undefined;

  constructor(deps: DnsServiceDeps) {
    this.#deps = deps;
    this.#responder = new Responder(this.#zones, deps.random);
    this.#responder.gatewaysOf = (client) => this.#gateways.of(client);
    this.#responder.onTasks = (tasksOf) => {
      if (this.#reported.has(tasksOf)) return;
      this.#reported.add(tasksOf);
      setTimeout(() => this.#reported.delete(tasksOf), TASKS_REPORT_MS).unref();
      deps.report({ tasksOf });
    };
    this.#forwarder = new Forwarder({
      random: deps.random,
      failure: (query, rcode) => this.#responder.failure(query, rcode),
      count: (name, by) => deps.counters.add(name, by),
    });
  }

  apply(command: DnsCommand): void {
    if (command.kind === 'listen') {
      this.#listeners.set(command.id, new DnsListener(command.scope, this, this.#batch, command));
      this.#setUpstreams();
    } else if (command.kind === 'rescope') {
      const listener = this.#listeners.get(command.id);
      if (listener !== undefined) listener.scope = command.scope;
    } else if (command.kind === 'unlisten') {
      this.#listeners.get(command.id)?.close();
      this.#listeners.delete(command.id);
    } else if (command.kind === 'forward') {
      this.#setForward(command.options);
    } else if (command.kind === 'engine') this.#engines.set(command.client, command.resolver);
    else if (command.kind === 'namespace') this.#gateways.set(command.client, command.path);
    else this.#zones.apply(command);
  }

  message(bytes: Uint8Array, from: Incoming): void {
    const { counters } = this.#deps;
    counters.add(from.transport === 'udp' ? 'queries_udp' : 'queries_tcp');
    this.#react(this.#responder.react(bytes, this.#senderOf(from)), from);
  }

  #senderOf(from: Incoming): Sender {
    const { address } = from;
    if (!this.#engines.has(address)) return from;
    return {
      ...from,
      isContainer: true,
      isForeign: (name) => this.#engines.isEngineName(address, name),
      hasOwnServers: this.#engines.hasOwnServers(address),
    };
  }

  #react(reaction: Reaction, from: Incoming): void {
    const { counters } = this.#deps;
    if (reaction.kind === 'drop') {
      counters.add(`dropped_${reaction.reason}`);
      from.reply(undefined);
    } else if (reaction.kind === 'answer') {
      counters.add(ASKED.get(reaction.type) ?? 'asked_other');
      counters.add(ANSWERED[reaction.rcode] ?? 'answered_other');
      counters.add('answered_locally');
      from.reply(reaction.bytes);
    } else if (this.#engines.serversFor(from.address, reaction.query.question.name).length > 0) {
      this.#queryEngine(reaction.query, from);
    } else this.#ask(reaction.query, from);
  }

  /**
   * Forwards a container's query to its own name servers, or to Docker's embedded one. If Docker no
   * longer resolves one of its own names, weft tries its own zones. If Docker refuses to forward
   * the query, weft forwards it upstream, unless the container is only on internal networks.
   */
  #queryEngine(query: Query, from: Incoming): void {
    this.#engines.ask(from.address, query, (answer) => {
      const isFound = answer?.rcode === RCODE.noError;
      if (!isFound && this.#engines.isEngineName(from.address, query.question.name)) {
        const reaction = this.#responder.reactTo(from, 0, query);
        if (reaction.kind === 'answer') return this.#react(reaction, from);
      }
      const isLastResort = answer === undefined || this.#engines.hasOwnServers(from.address);
      if (isConclusive(answer)) {
        this.#replied(query, answer.rcode);
        from.reply(answerFor(answer, query, (seconds) => seconds));
      } else if (isLastResort || this.#responder.isConfined(from)) {
        this.#replied(query, RCODE.servFail);
        from.reply(this.#responder.failure(query, RCODE.servFail));
      } else this.#ask(query, from);
    });
  }

  #replied({ question }: Query, rcode: number): void {
    const { counters } = this.#deps;
    counters.add(ASKED.get(question.type) ?? 'asked_other');
    counters.add(ANSWERED[rcode] ?? 'answered_other');
  }

  received(exchange: number, bytes: Uint8Array): void {
    this.#perform(this.#forwarder.received(exchange, bytes, this.#deps.clock.nowMs()));
  }

  exchangeFailed(exchange: number): void {
    this.#perform(this.#forwarder.failed(exchange, this.#deps.clock.nowMs()));
  }

  unsent(): void {
    this.#deps.counters.add('dropped_unsent');
  }

  refusedConnection(): void {
    this.#deps.counters.add('connections_refused');
  }

  failed(error: Error): void {
    this.#deps.counters.add('socket_errors');
    this.#deps.report({
      level: 'warn',
      fields: { error: error.message },
      message: 'DNS socket failed',
    });
  }

  #setForward(options: ForwardOptions): void {
    this.#forward = options;
    this.#responder.forwardsSingleLabels = options.forwardsSingleLabels;
    this.#hostResolvers?.close();
    this.#hostResolvers =
      options.upstreams === undefined
        ? new HostResolvers(this.#deps.resolvConfPaths, () => this.#setUpstreams())
        : undefined;
    this.#setUpstreams();
  }

  /** Passes the upstream resolvers to the forwarder, without this server's own addresses. */
  #setUpstreams(): void {
    const ofHost = (): readonly UpstreamAddress[] =>
      (this.#hostResolvers?.read() ?? []).map((address) => ({ address, port: DNS_PORT }));
    const own = new Set([...this.#listeners.values()].map(({ where }) => where));
    const upstreams = (this.#forward.upstreams ?? ofHost()).filter(
      ({ address, port }) => !own.has(formatHostPort(address, port)),
    );
    this.#forwarder.setUpstreams(upstreams);
  }

  #ask(query: Query, from: Incoming): void {
    this.#deps.counters.add(ASKED.get(query.question.type) ?? 'asked_other');
    const waiting = { query, client: from.address, token: from.reply };
    this.#perform(this.#forwarder.ask(waiting, this.#deps.clock.nowMs()));
  }

  #perform(effects: readonly ForwardEffect<Reply>[]): void {
    const { counters, report } = this.#deps;
    for (const effect of effects) {
      if (effect.kind === 'reply') {
        counters.add(ANSWERED[effect.rcode] ?? 'answered_other');
        effect.token(effect.bytes);
      } else if (effect.kind === 'send') {
        this.#upstreams.send(effect.exchange, effect.transport, effect.upstream, effect.bytes);
      } else if (effect.kind === 'end') this.#upstreams.end(effect.exchange);
      else {
        const upstream = formatHostPort(effect.upstream.address, effect.upstream.port);
        report({ level: 'warn', fields: { upstream }, message: 'DNS forwarding loop detected' });
      }
    }
    const { entries, bytes } = this.#forwarder.cacheSize;
    counters.set('cache_entries', entries);
    counters.set('cache_bytes', bytes);
    if (this.#forwarder.questions > 0) this.#tick ??= setTimeout(() => this.#ticked(), TICK_MS);
  }

  #ticked(): void {
    this.#tick = undefined;
    this.#perform(this.#forwarder.tick(this.#deps.clock.nowMs()));
  }
}
