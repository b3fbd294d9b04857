import { type Test, test } from 'tap';
import { addHttpMetrics } from '../../../../src/features/http/node/http-metrics.ts';
import { routeId } from '../../../../src/features/http/node/option-entries.ts';
import { RouteCounters } from '../../../../src/features/http/node/route-counters.ts';
import { Metrics } from '../../../../src/io/metrics.ts';
import { ROUTE_COUNTERS } from '../../../../src/protocol/messages/request-counts.ts';
import { PROXY, routed, SampleNode } from './sample-proxies.ts';

const ID = routeId({ host: 'shop.test', prefix: '', port: 80 });

/** Returns an entry as HAProxy 3.0 prints it, with responses of the class 2xx that took 7 ms. */
function entry(count: number): string {
  const counters = Array.from(
    { length: ROUTE_COUNTERS },
    (_, at) => `gpc${at}=${at === 1 || at === 6 ? count : 0}`,
  );
  const sum = (count * 7) % 2 ** 32;
  return `0x1: key=${ID} use=0 exp=0 shard=0 http_req_rate(1000)=2 gpt0=${sum} ${counters.join(' ')}`;
}

function start(t: Test) {
  const node = new SampleNode(t);
  node.services = [PROXY, routed('shop', 'shop.test:80')];
  const counters = new RouteCounters(node);
  const show = (taskId: string, count: number) => node.sockets.set(taskId, () => entry(count));
  const total = async () => (await counters.totals())[0]?.classes[1];
  return { node, counters, show, total };
}

test('totals begin with the agent, and outlast a wrap, a cut answer and a proxy', async (t) => {
  const { node, counters, show, total } = start(t);
  show('old', 2 ** 32 - 3);
  t.equal(await total(), undefined, 'an earlier agent has reported these');
  node.sockets.set('old', () => entry(1).slice(0, -20));
  t.equal(await total(), undefined);
  show('old', 2);
  t.match(await counters.totals(), [{ route: 'shop.test', classes: [0, 5], latencySumMs: 35 }]);

  show('new', 10);
  counters.addProxy('new');
  node.draining.add('old');
  counters.wake();
  show('old', 4);
  await node.time.advance(200);
  node.sockets.delete('old');
  t.equal(await total(), 17);
  show('new', 9);
  t.equal(await total(), 17, 'a slight fall is no wrap');
});

test('a removed route leaves the totals and the proxy, and returns at zero', async (t) => {
  const { node, counters, show, total } = start(t);
  show('one', 5);
  counters.addProxy('one');
  t.equal(await total(), 5);
  node.services = [PROXY, routed('blog', 'shop.test:80')];
  show('one', 6);
  t.match(await counters.totals(), [{ service: 'blog', classes: [0, 1] }]);

  const commands: string[] = [];
  node.services = [PROXY];
  node.sockets.set('one', (command) => (commands.push(command) === 1 ? entry(6) : ''));
  t.same(await counters.totals(), []);
  t.same(commands, ['show table routes', `clear table routes key ${ID}`]);
  node.services = [PROXY, routed('shop', 'shop.test:80')];
  show('one', 2);
  t.equal(await total(), 2);
});

test('a silent proxy does not hold up a scrape', async (t) => {
  const { node, counters, show, total } = start(t);
  show('one', 5);
  counters.addProxy('one');
  await total();
  node.sockets.set('one', () => new Promise(() => {}));
  const [count] = await Promise.all([total(), node.time.advance(1_000)]);
  t.equal(count, 5);
});

test('the recent requests cover about a minute, and only a node with a proxy has some', async (t) => {
  const { node, counters } = start(t);
  t.equal(counters.recent(), undefined);
  // 100 requests a second for five minutes, and then 10.
  node.sockets.set('one', () => {
    const seconds = node.time.nowMs() / 1_000;
    return entry(Math.round(10 * seconds + 90 * Math.min(seconds, 300)));
  });
  counters.wake();
  for (const [ms, rate] of [
    [200_000, 100],
    [180_000, 10],
  ] as const) {
    await node.time.advance(ms);
    const { periodMs = 0, routes = [] } = counters.recent() ?? {};
    t.ok(periodMs >= 50_000 && periodMs <= 60_000, `${periodMs} ms`);
    t.equal(routes[0]?.classes[1], (rate * periodMs) / 1_000);
  }
});

test('the metrics have every class, and cumulative buckets in seconds', async (t) => {
  const { counters, show } = start(t);
  show('one', 4);
  counters.addProxy('one');
  const metrics = new Metrics();
  addHttpMetrics(metrics, () => counters);
  const text = (await metrics.text()).replaceAll('route="shop.test",service="shop"', '…');
  t.match(text, 'weft_http_requests_total{…,class="2xx"} 4\n');
  t.match(text, 'weft_http_requests_total{…,class="5xx"} 0\n');
  t.match(text, 'bucket{…,le="0.005"} 0\nweft_http_response_seconds_bucket{…,le="0.01"} 4\n');
  t.match(text, 'le="+Inf"} 4\nweft_http_response_seconds_sum{…} 0.028\n');
});
