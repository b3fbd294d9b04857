import type { Metrics, Sample } from '../../io/metrics.ts';
import type { Names } from '../names/names.ts';

type Counter = keyof ReturnType<Names['counters']>;

/** A metric, and which counter each value of its label is. */
interface Counted {
  readonly name: string;
  readonly help: string;
  readonly label: string;
  readonly of: Readonly<Record<string, Counter>>;
}

const COUNTED: readonly Counted[] = [
  {
    name: 'weft_dns_queries_total',
    help: 'Questions for names that came, by how.',
    label: 'transport',
    of: { udp: 'queries_udp', tcp: 'queries_tcp' },
  },
  {
    name: 'weft_dns_questions_total',
    help: 'Questions for names, by the type of record.',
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
    help: 'Answers to questions for names, by their result.',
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
    help: 'Messages and connections of DNS that got no answer, by reason.',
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
    help: 'Questions that this node asked other servers, by how.',
    label: 'transport',
    of: { udp: 'upstream_queries_udp', tcp: 'upstream_queries_tcp' },
  },
  {
    name: 'weft_dns_upstream_faults_total',
    help: 'Questions to other servers that had no good answer, by what was wrong.',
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
    help: 'Answers of other servers that were remembered, by whether they were still good.',
    label: 'state',
    of: { fresh: 'cache_hits', stale: 'cache_stale' },
  },
];

/** Metrics of one value each. */
const SINGLE: readonly (readonly [
  name: string,
  kind: 'counter' | 'gauge',
  help: string,
  of: Counter,
])[] = [
  [
    'weft_dns_local_answers_total',
    'counter',
    'Questions that this node answered itself.',
    'answered_locally',
  ],
  [
    'weft_dns_forwarded_total',
    'counter',
    'Questions that were for other servers to answer.',
    'forwarded',
  ],
  [
    'weft_dns_upstream_seconds_total',
    'counter',
    'Time that other servers took to answer.',
    'upstream_seconds',
  ],
  [
    'weft_dns_upstream_answers_total',
    'counter',
    'Good answers of other servers.',
    'upstream_answers',
  ],
  [
    'weft_dns_cache_entries',
    'gauge',
    'Answers of other servers that are remembered.',
    'cache_entries',
  ],
];

/** Adds what a node's DNS server counts to `metrics`; nothing while there is none. */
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
    help: 'Addresses at which another process answers for names, so that this node cannot.',
    labels: [],
    read: () => {
      const listening = names()?.listening() ?? [];
      return [
        { labels: {}, value: listening.filter(({ failure }) => failure !== undefined).length },
      ];
    },
  });
}
