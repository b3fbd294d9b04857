import type { Metrics, Sample } from '../../../io/metrics.ts';
import type { LeadingParts } from '../../../manager/manager-part.ts';
import { LATENCY_BOUNDS_MS, STATUS_CLASSES } from '../../../protocol/messages/request-counts.ts';
import type { HTTP_PART } from '../manager/http-part.ts';
import type { RouteCounters } from './route-counters.ts';

export function addHttpMetrics(
  metrics: Metrics,
  counters: () => Pick<RouteCounters, 'totals'> | undefined,
): void {
  // The metrics of one scrape are read at the same time, and share one reading.
  const totals = async () => (await counters()?.totals()) ?? [];
  metrics.add({
    // Every class starts at 0, because Prometheus sees no increase in the first sample of a series.
    'weft_http_requests_total{route,service,class}': {
      help: "Requests that this node's HTTP proxy has answered, by status class, such as 5xx.",
      read: async () =>
        (await totals()).flatMap(({ route, service, classes }) =>
          STATUS_CLASSES.map((name, at): Sample => [route, service, name, classes[at]]),
        ),
    },
  });
  const bounds = LATENCY_BOUNDS_MS.map((ms) => ms / 1_000);
  metrics.addHistograms({
    name: 'weft_http_response_seconds',
    help: "Time from the headers of a request to those of a task's response.",
    labels: ['route', 'service'],
    read: async () =>
      (await totals()).flatMap(({ route, service, latencies, latencySumMs }) => {
        const count = latencies.reduce((sum, one) => sum + one, 0);
        const counts = { bounds, counts: latencies, count, sum: latencySumMs / 1_000 };
        return count === 0 ? [] : { labels: { route, service }, counts };
      }),
  });
}

export function addCertificateMetrics(
  metrics: Metrics,
  leading: () => LeadingParts | undefined,
): void {
  const hosts = () => leading()?.workOf<typeof HTTP_PART>('http').certificates();
  metrics.add({
    'weft_http_certificate_expiry_seconds{host}': {
      help: 'Expiry of the certificate of each routed host, in seconds since the Unix epoch.',
      read: () =>
        hosts()?.map(({ host, expiresAtMs }) => [host, expiresAtMs && expiresAtMs / 1000]),
    },
    'weft_http_certificate_failures{host}': {
      help: 'Failed attempts in a row to obtain the certificate of each routed host.',
      read: () => hosts()?.map(({ host, failures }) => [host, failures]),
    },
  });
}
