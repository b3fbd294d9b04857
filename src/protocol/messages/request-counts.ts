// Counters that the HTTP proxy keeps for each route.

/** Classes of the first counters of a route. */
export const STATUS_CLASSES = ['1xx', '2xx', '3xx', '4xx', '5xx'] as const;
/** Upper bounds of the latencies in the following counters. The last counter has the slower ones. */
export const LATENCY_BOUNDS_MS: readonly number[] = [
  5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000,
];
export const ROUTE_COUNTERS: number = STATUS_CLASSES.length + LATENCY_BOUNDS_MS.length + 1;
