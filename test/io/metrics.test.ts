import { execFileSync } from 'node:child_process';
import { collectDefaultMetrics, Registry } from 'prom-client';
import { test } from 'tap';
import { Histogram } from '../../src/core/histogram.ts';
import { EventLoopLag, Metrics, type Sample } from '../../src/io/metrics.ts';
import { eventually } from '../support/lab/cluster.ts';

/** Returns the output lines of one metric. */
async function linesOf(metrics: Metrics, name: string): Promise<string[]> {
  return (await metrics.text()).split('\n').filter((line) => line.includes(name));
}

test('the Prometheus exporter renders a histogram with cumulative buckets', async (t) => {
  const metrics = new Metrics();
  let source: Histogram | undefined;
  metrics.addHistogram({ name: 'weft_test_seconds', help: 'Of a test.', read: () => source });
  const head = ['# HELP weft_test_seconds Of a test.', '# TYPE weft_test_seconds histogram'];
  t.same(await linesOf(metrics, 'weft_test'), head, 'the histogram does not exist yet');
  source = new Histogram([0.5, 1, 2.5]);
  for (const value of [0.25, 0.5, 0.75, 4, 2, 2.5]) source.observe(value);
  const expected = [
    ...head,
    'weft_test_seconds_bucket{le="0.5"} 2',
    'weft_test_seconds_bucket{le="1"} 3',
    'weft_test_seconds_bucket{le="2.5"} 5',
    'weft_test_seconds_bucket{le="+Inf"} 6',
    'weft_test_seconds_sum 10',
    'weft_test_seconds_count 6',
  ];
  t.same(await linesOf(metrics, 'weft_test'), expected);
  t.same(await linesOf(metrics, 'weft_test'), expected, 'a scrape does not change the counts');
});

test('the Prometheus exporter omits a gauge without a value instead of reporting 0', async (t) => {
  const metrics = new Metrics();
  let value: number | undefined;
  metrics.add({ weft_test_seconds: { help: 'Of a test.', read: () => value } });
  const head = ['# HELP weft_test_seconds Of a test.', '# TYPE weft_test_seconds gauge'];
  for (const [now, line] of [[undefined], [7, '7'], [0, '0'], [undefined]] as const) {
    value = now;
    const lines = line === undefined ? head : [...head, `weft_test_seconds ${line}`];
    t.same(await linesOf(metrics, 'weft_test'), lines);
  }
});

test('the Prometheus exporter adds up counters with the same labels, but not gauges', async (t) => {
  const metrics = new Metrics();
  const read = (): Sample[] => [
    ['web', 1],
    ['web', 1],
  ];
  const source = { help: 'Of a test.', read };
  metrics.add({ 'weft_test_ejected{service}': source, 'weft_test_total{service}': source });
  t.same(await linesOf(metrics, '{service="web"}'), [
    'weft_test_ejected{service="web"} 1',
    'weft_test_total{service="web"} 2',
  ]);
});

test("the Prometheus exporter reports a value for each of prom-client's event loop metrics", async (t) => {
  const register = new Registry();
  collectDefaultMetrics({ register });
  const names = register.getMetricsAsArray().map(({ name }) => name);
  const metrics = new Metrics();
  const text = await metrics.text();
  for (const name of names.filter((one) => one.startsWith('nodejs_eventloop'))) {
    t.match(text, new RegExp(`^${name} \\d`, 'm'));
  }
  await eventually('a sample is taken', async () => {
    const lines = await linesOf(metrics, 'nodejs_eventloop_lag_max_seconds');
    return Number(lines.at(-1)?.split(' ')[1]) > 0 || undefined;
  });
});

test('the event loop lag metric covers the samples since the last scrape', (t) => {
  const lag = new EventLoopLag();
  for (const delayMs of [-0.5, 0.1, 0.1, 2_000]) lag.record(delayMs);
  const summary = lag.take();
  t.match(summary, { min: 0.000_001, p50: 0.000_1 });
  t.same([summary.max.toFixed(1), summary.mean.toFixed(1)], ['2.0', '0.5']);
  t.same(lag.take(), summary, 'without a new sample');
  lag.record(0.2);
  t.equal(lag.take().max, 0.000_2);
  t.end();
});

test('metrics collection rarely wakes the event loop while nothing scrapes the metrics', (t) => {
  const script = `
    const { Metrics } = await import('${new URL('../../src/io/metrics.ts', import.meta.url)}');
    new Metrics();
    const turns = () => performance.nodeTiming.uvMetricsInfo.loopCount;
    const before = turns();
    setTimeout(() => console.log(turns() - before), 500);`;
  const flags = ['--input-type=module', '-e', script];
  const turns = Number.parseInt(
    execFileSync(process.execPath, flags, { env: {}, encoding: 'utf8' }),
    10,
  );
  t.ok(turns < 20, `${turns} turns; a timer of 10 ms makes 50`);
  t.end();
});
