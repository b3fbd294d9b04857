import type { TrafficCounter } from '../../../dataplane/counters.ts';
import type { Metrics } from '../../../io/metrics.ts';
import type { FastPathStatus } from '../../../protocol/messages/status-messages.ts';

export interface FastPathSources {
  fastPath(): FastPathStatus;
  traffic(): Readonly<Partial<Record<TrafficCounter, number>>>;
}

/** Adds the fast path's metrics to `metrics`. The gauges have no samples outside a cluster. */
export function addFastPathMetrics(
  metrics: Metrics,
  node: () => FastPathSources | undefined,
): void {
  metrics.add({
    weft_fast_path_active: {
      help: '1 if this node uses the fast path, otherwise 0 (see weft status).',
      read: () => node()?.fastPath().isActive,
    },
    weft_fast_path_entries: {
      help: 'Fast path entries in use; a flow takes one entry per direction.',
      read: () => node()?.fastPath().entries,
    },
    weft_fast_path_entries_max: {
      help: 'Maximum number of fast path entries.',
      read: () => node()?.fastPath().capacity,
    },
    weft_fast_path_packets_total: {
      help: 'Packets that the fast path forwarded; each segment of a superframe counts.',
      read: () => node()?.traffic()['fast-path-packets'],
    },
    weft_fast_path_bytes_total: {
      help: 'Bytes of the frames that the fast path forwarded.',
      read: () => node()?.traffic()['fast-path-bytes'],
    },
    weft_fast_path_misses_total: {
      help: 'Frames that arrived on the fast path port without an entry, and took the userspace path.',
      read: () => node()?.traffic()['fast-path-misses'],
    },
    weft_fast_path_full_total: {
      help: 'Times that a flow found no free fast path entry, and stayed on the userspace path.',
      read: () => node()?.traffic()['fast-path-full'],
    },
  });
}
