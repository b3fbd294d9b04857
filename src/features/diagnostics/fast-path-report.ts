import type { TrafficCounter } from '../../dataplane/counters.ts';
import type { Metrics } from '../../io/metrics.ts';
import type { FastPathReport } from '../../node/underlay/fast-path.ts';

/** State and usage of the fast path on this node. */
export interface FastPathStatus extends FastPathReport {
  /** Number of entries in use. A flow takes one entry per direction. */
  readonly entries: number;
  /** Maximum number of entries; 0 while the fast path is not active. */
  readonly capacity: number;
  /** Number of local endpoints that have a TAP, and get the fast path when they are replaced. */
  readonly tapEndpoints: number;
}

/** Parts of a node that the fast path's metrics read. */
export interface FastPathSources {
  fastPath(): FastPathStatus;
  traffic(): Readonly<Partial<Record<TrafficCounter, number>>>;
}

/** Adds the fast path's metrics to `metrics`. The gauges have no samples outside a cluster. */
export function addFastPathMetrics(
  metrics: Metrics,
  node: () => FastPathSources | undefined,
): void {
  const add = (
    kind: 'gauge' | 'counter',
    name: string,
    help: string,
    read: () => number | undefined,
  ) => metrics.addValue({ name, kind, help, read });
  const gauge = (name: string, field: 'isActive' | 'entries' | 'capacity', help: string) =>
    add('gauge', name, help, () => {
      const status = node()?.fastPath();
      return status && Number(status[field]);
    });
  const counter = (name: string, field: TrafficCounter, help: string) =>
    add('counter', name, help, () => node()?.traffic()[field]);

  gauge(
    'weft_fast_path_active',
    'isActive',
    '1 if this node uses the fast path, otherwise 0 (see weft status).',
  );
  gauge(
    'weft_fast_path_entries',
    'entries',
    'Fast path entries in use; a flow takes one entry per direction.',
  );
  gauge('weft_fast_path_entries_max', 'capacity', 'Maximum number of fast path entries.');
  counter(
    'weft_fast_path_packets_total',
    'fast-path-packets',
    'Packets that the fast path forwarded; each segment of a superframe counts.',
  );
  counter(
    'weft_fast_path_bytes_total',
    'fast-path-bytes',
    'Bytes of the frames that the fast path forwarded.',
  );
  counter(
    'weft_fast_path_misses_total',
    'fast-path-misses',
    'Frames that arrived on the fast path port without an entry, and took the userspace path.',
  );
  counter(
    'weft_fast_path_full_total',
    'fast-path-full',
    'Times that a flow found no free fast path entry, and stayed on the userspace path.',
  );
}
