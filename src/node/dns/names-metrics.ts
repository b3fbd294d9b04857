import type { Metrics } from '../../io/metrics.ts';
import { pickCounters } from '../common/pick-counters.ts';
import type { Names } from './names.ts';

/** Adds the metrics of the DNS server. Its counters have no samples while DNS is off. */
export function addNamesMetrics(metrics: Metrics, names: () => Names | undefined): void {
  const counters = () => names()?.counters();
  metrics.add({
    'weft_dns_queries_total{transport}': {
      help: 'DNS queries received, by transport.',
      read: () => pickCounters(counters(), { udp: 'queries_udp', tcp: 'queries_tcp' }),
    },
    'weft_dns_questions_total{type}': {
      help: 'DNS queries, by record type.',
      read: () =>
        pickCounters(counters(), {
          A: 'asked_a',
          AAAA: 'asked_aaaa',
          PTR: 'asked_ptr',
          SRV: 'asked_srv',
          other: 'asked_other',
        }),
    },
    'weft_dns_answers_total{result}': {
      help: 'DNS responses, by response code.',
      read: () =>
        pickCounters(counters(), {
          NOERROR: 'answered_noerror',
          FORMERR: 'answered_formerr',
          SERVFAIL: 'answered_servfail',
          NXDOMAIN: 'answered_nxdomain',
          NOTIMP: 'answered_notimp',
          REFUSED: 'answered_refused',
          other: 'answered_other',
        }),
    },
    'weft_dns_drops_total{reason}': {
      help: 'DNS messages and connections dropped without a response, by reason.',
      read: () =>
        pickCounters(counters(), {
          short: 'dropped_short',
          response: 'dropped_response',
          reflection: 'dropped_reflection',
          unsent: 'dropped_unsent',
          connections: 'connections_refused',
        }),
    },
  });
  addResolverMetrics(metrics, names);
}

function addResolverMetrics(metrics: Metrics, names: () => Names | undefined): void {
  const counters = () => names()?.counters();
  metrics.add({
    'weft_dns_upstream_queries_total{transport}': {
      help: 'DNS queries sent to upstream resolvers, by transport.',
      read: () =>
        pickCounters(counters(), { udp: 'upstream_queries_udp', tcp: 'upstream_queries_tcp' }),
    },
    'weft_dns_upstream_faults_total{reason}': {
      help: 'Failed queries to upstream resolvers, by reason.',
      read: () =>
        pickCounters(counters(), {
          timeout: 'upstream_timeouts',
          failure: 'upstream_failures',
          mismatch: 'upstream_mismatched',
          loop: 'upstream_loops',
        }),
    },
    'weft_dns_cache_hits_total{state}': {
      help: 'DNS responses served from the cache, by freshness.',
      read: () => pickCounters(counters(), { fresh: 'cache_hits', stale: 'cache_stale' }),
    },
    weft_dns_local_answers_total: {
      help: 'DNS queries that this node answered itself.',
      read: () => counters()?.answered_locally,
    },
    weft_dns_forwarded_total: {
      help: 'DNS queries for names that upstream resolvers serve.',
      read: () => counters()?.forwarded,
    },
    weft_dns_upstream_seconds_total: {
      help: 'Total response time of upstream resolvers.',
      read: () => counters()?.upstream_seconds,
    },
    weft_dns_upstream_answers_total: {
      help: 'Valid responses from upstream resolvers.',
      read: () => counters()?.upstream_answers,
    },
    weft_dns_cache_entries: {
      help: 'Cached responses of upstream resolvers.',
      read: () => counters()?.cache_entries,
    },
    weft_dns_taken_addresses: {
      help: 'Addresses on which this node cannot serve DNS because another process uses them.',
      read: () => (names()?.listening() ?? []).filter((one) => one.failure !== undefined).length,
    },
  });
}
