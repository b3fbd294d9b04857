import type { Metrics } from '../../io/metrics.ts';
import type { NodeAddresses } from './node-addresses.ts';

/** Adds the metrics of floating addresses to `metrics`. */
export function addAddressMetrics(
  metrics: Metrics,
  addresses: () => NodeAddresses | undefined,
): void {
  metrics.add({
    name: 'weft_floating_address_held',
    kind: 'gauge',
    help: '1 if this node holds the floating address, otherwise 0.',
    labels: ['address'],
    read: () =>
      (addresses()?.status() ?? []).map(({ address, isHeld }) => ({
        labels: { address },
        value: Number(isHeld),
      })),
  });
  metrics.addValue({
    name: 'weft_floating_address_takeovers_total',
    kind: 'counter',
    help: 'Times that this node has taken a floating address.',
    read: () => addresses()?.takeovers,
  });
}
