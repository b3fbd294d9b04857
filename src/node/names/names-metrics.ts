import type { Metrics, Sample } from '../../io/metrics.ts';
import type { Names } from './names.ts';

type Counter = keyof ReturnType<Names['counters']>;

/**
 * Definition of a Prometheus metric with one label. Maps each label value to one of the DNS
 * server's counters.
 */
interface Counted {
  readonly name: string;
  readonly help: string;
  readonly label: string;
  readonly of: Readonly<Record<string, Counter>>;
}

const COUNTED: readonly Counted[] = [
  {
    name: 'weft_dns_queries_total',
    help: 'DNS queries received, by transport.',
    label: 'transport',
    of: { udp: 'queries_udp', tcp: 'queries_tcp' },
  },
  {
    name: 'weft_dns_questions_total',
    help: 'DNS queries, by record type.',
    label: 'type',
    of: {
      A: 'asked_a',
      AAAA: 'asked_aaaa',
      PTR: 'asked_ptr',
      SRV: 'asked_srv',
      other: 'asked_other',
    },
  },
  {
    name: 'weft_dns_answers_total',
    help: 'DNS responses, by response code.',
    label: 'result',
    of: {
      NOERROR: 'answered_noerror',
      FORMERR: 'answered_formerr',
      SERVFAIL: 'answered_servfail',
      NXDOMAIN: 'answered_nxdomain',
      NOTIMP: 'answered_notimp',
      REFUSED: 'answered_refused',
      other: 'answered_other',
    },
  },
  {
    name: 'weft_dns_drops_total',
    help: 'DNS messages and connections dropped without a response, by reason.',
    label: 'reason',
    of: {
      short: 'dropped_short',
      response: 'dropped_response',
      reflection: 'dropped_reflection',
      unsent: 'dropped_unsent',
      connections: 'connections_refused',
    },
  },
  {
    name: 'weft_dns_upstream_queries_total',
    help: 'DNS queries sent to upstream resolvers, by transport.',
    label: 'transport',
    of: { udp: 'upstream_queries_udp', tcp: 'upstream_queries_tcp' },
  },
  {
    name: 'weft_dns_upstream_faults_total',
    help: 'Failed queries to upstream resolvers, by reason.',
    label: 'reason',
    of: {
      timeout: 'upstream_timeouts',
      failure: 'upstream_failures',
      mismatch: 'upstream_mismatched',
      loop: 'upstream_loops',
    },
  },
  {
    name: 'weft_dns_cache_hits_total',
    help: 'DNS responses served from the cache, by freshness.',
    label: 'state',
    of: { fresh: 'cache_hits', stale: 'cache_stale' },
  },
];

/** DNS metrics that have no labels. */
const SINGLE: readonly (readonly [
  name: string,
  kind: 'counter' | 'gauge',
  help: string,
  of: Counter,
])[] = [
  [
    'weft_dns_local_answers_total',
    'counter',
    'DNS queries that this node answered itself.',
    'answered_locally',
  ],
  [
    'weft_dns_forwarded_total',
    'counter',
    'DNS queries for names that upstream resolvers serve.',
    'forwarded',
  ],
  [
    'weft_dns_upstream_seconds_total',
    'counter',
    'Total response time of upstream resolvers.',
    'upstream_seconds',
  ],
  [
    'weft_dns_upstream_answers_total',
    'counter',
    'Valid responses from upstream resolvers.',
    'upstream_answers',
  ],
  ['weft_dns_cache_entries', 'gauge', 'Cached responses of upstream resolvers.', 'cache_entries'],
];

/**
 * Registers the DNS server's counters in `metrics`. The counters have no samples while the node has
 * no DNS server.
 */
export function addNamesMetrics(metrics: Metrics, names: () => Names | undefined): void {
  for (const { name, help, label, of } of COUNTED) {
    const read = (): Sample[] => {
      const counters = names()?.counters();
      if (counters === undefined) return [];
      return Object.entries(of).map(([value, counter]) => {
        return { labels: { [label]: value }, value: counters[counter] };
      });
    };
    metrics.add({ name, kind: 'counter', help, labels: [label], read });
  }
  for (const [name, kind, help, of] of SINGLE) {
    const read = (): Sample[] => {
      const value = names()?.counters()[of];
      return value === undefined ? [] : [{ labels: {}, value }];
    };
    metrics.add({ name, kind, help, labels: [], read });
  }
  metrics.add({
    name: 'weft_dns_taken_addresses',
    kind: 'gauge',
    help: 'Addresses on which this node cannot serve DNS because another process uses them.',
    labels: [],
    read: () => {
      const listening = names()?.listening() ?? [];
      return [
        { labels: {}, value: listening.filter(({ failure }) => failure !== undefined).length },
      ];
    },
  });
}
