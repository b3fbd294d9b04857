import { test } from 'tap';
import {
  addFastPathMetrics,
  type FastPathSources,
} from '../../../../src/features/diagnostics/node/fast-path-report.ts';
import { Metrics } from '../../../../src/io/metrics.ts';

async function samplesOf(node: FastPathSources | undefined): Promise<string[]> {
  const metrics = new Metrics();
  addFastPathMetrics(metrics, () => node);
  return (await metrics.text()).split('\n').filter((line) => line.startsWith('weft_fast_path'));
}

test('the metrics show the state and the counters of the fast path', async (t) => {
  const status = { isActive: true, entries: 6, capacity: 64, tapEndpoints: 0 };
  const traffic = {
    'fast-path-packets': 7,
    'fast-path-bytes': 800,
    'fast-path-misses': 9,
    'fast-path-full': 2,
  };
  const node = { fastPath: () => status, traffic: () => traffic };
  t.same(await samplesOf(node), [
    'weft_fast_path_active 1',
    'weft_fast_path_entries 6',
    'weft_fast_path_entries_max 64',
    'weft_fast_path_packets_total 7',
    'weft_fast_path_bytes_total 800',
    'weft_fast_path_misses_total 9',
    'weft_fast_path_full_total 2',
  ]);
  status.isActive = false;
  t.equal((await samplesOf(node))[0], 'weft_fast_path_active 0');
});

test('outside a cluster, the gauges have no samples', async (t) => {
  t.same(
    (await samplesOf(undefined)).filter((line) => !line.endsWith('_total 0')),
    [],
  );
});
