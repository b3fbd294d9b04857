/** Names of the DNS server's counters. Each counter starts at zero when the server starts. */
export const DNS_COUNTERS = [
  // Counters of received DNS queries, by transport and by record type.
  'queries_udp',
  'queries_tcp',
  'asked_a',
  'asked_aaaa',
  'asked_ptr',
  'asked_srv',
  'asked_other',
  // Counters of DNS responses, by RCODE.
  'answered_noerror',
  'answered_formerr',
  'answered_servfail',
  'answered_nxdomain',
  'answered_notimp',
  'answered_refused',
  'answered_other',
  // Responses that were built without forwarding. The counters by RCODE include them.
  'answered_locally',
  // Counters of dropped DNS messages by reason, of refused TCP connections, and of socket errors.
  'dropped_short',
  'dropped_response',
  'dropped_reflection',
  'dropped_unsent',
  'connections_refused',
  'socket_errors',
  // Counters of the queries that are forwarded to upstream resolvers.
  'forwarded',
  'forward_shared',
  'forward_refused_full',
  'cache_hits',
  'cache_stale',
  'cache_entries',
  'cache_bytes',
  'upstream_queries_udp',
  'upstream_queries_tcp',
  'upstream_answers',
  'upstream_seconds',
  'upstream_timeouts',
  'upstream_failures',
  'upstream_mismatched',
  'upstream_loops',
] as const;

export type DnsCounter = (typeof DNS_COUNTERS)[number];

const INDEX = new Map<DnsCounter, number>(DNS_COUNTERS.map((name, index) => [name, index]));

/** Counters in shared memory. The DNS thread writes them, and other threads read them. */
export class DnsCounters {
  /** Shared memory that holds the DNS server's counters, to pass to another thread. */
  readonly memory: SharedArrayBuffer;
  readonly #values: Float64Array;

  constructor(memory: SharedArrayBuffer = new SharedArrayBuffer(8 * DNS_COUNTERS.length)) {
    this.memory = memory;
    this.#values = new Float64Array(memory);
  }

  /** Increments a counter. Only the DNS thread may call this method. */
  add(name: DnsCounter, count = 1): void {
    const index = INDEX.get(name) ?? 0;
    this.#values[index] = (this.#values[index] ?? 0) + count;
  }

  set(name: DnsCounter, value: number): void {
    this.#values[INDEX.get(name) ?? 0] = value;
  }

  read(): Record<DnsCounter, number> {
    const entries = DNS_COUNTERS.map((name, index) => [name, this.#values[index] ?? 0]);
    return Object.fromEntries(entries) as Record<DnsCounter, number>;
  }
}
