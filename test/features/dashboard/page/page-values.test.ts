import { test } from 'tap';
import {
  formatAge,
  formatBytes,
  formatCount,
  formatMs,
  formatPercent,
} from '../../../../src/features/dashboard/page/data/figures.ts';
import {
  hrefOf,
  parseRoute,
  type Route,
} from '../../../../src/features/dashboard/page/data/page-routes.ts';
import { imageName, statusOf } from '../../../../src/features/dashboard/page/data/service-text.ts';
import type { ServiceRow } from '../../../../src/protocol/dashboard-types.ts';

test('figures are short, and a small value does not look like zero', (t) => {
  t.same([0, 0.001, 0.47, 9.96, 999.4, 999.5, 1_250_000].map(formatCount), [
    '0',
    '<0.01',
    '0.47',
    '10',
    '999',
    '1k',
    '1.3M',
  ]);
  t.same([0, 999, 28_300].map(formatBytes), ['0 B', '999 B', '28 kB']);
  t.same([0.126, 1_500].map(formatMs), ['0.13 ms', '1.5 s']);
  t.same([0, 0.000_01, 0.042].map(formatPercent), ['0%', '<0.01%', '4.2%']);
  t.same([-5, 59_000, 125_000, 90_000_000].map(formatAge), ['0s', '59s', '2m', '1d']);
  t.end();
});

test('a URL leads back to its page, whatever the names contain', (t) => {
  const name = 'a&b=c#d/%e +?\n';
  const routes: Route[] = [
    { page: 'overview' },
    { page: 'traffic' },
    { page: 'service', name },
    { page: 'node', name },
    { page: 'refused', from: name, to: 'db', port: '53/udp' },
    { page: 'flows', q: name },
  ];
  t.same(routes.map(hrefOf).map(parseRoute), routes);
  for (const fragment of ['', '#', '#/nothing', '#%']) t.same(parseRoute(fragment), routes[0]);
  t.end();
});

test("a service's status names what matters most", (t) => {
  const lists = { networks: [], vips: [], ports: [], rules: [] };
  const wordOf = (more: Partial<ServiceRow>) =>
    statusOf({ name: 'web', running: 2, ...lists, ...more }, 0).word;
  const failed = { severity: 'warning', code: 'task-failed', text: '', reason: 'exit 1' } as const;
  const short = { severity: 'warning', code: 'replicas', text: '' } as const;
  t.equal(wordOf({ finding: failed }), 'a task failed');
  t.equal(wordOf({ finding: failed, update: 'rollback_started', updated: 0 }), 'rolling back');
  t.equal(wordOf({ finding: failed, update: 'rollback_completed' }), 'rolled back');
  t.equal(wordOf({ finding: short }), 'starting');
  t.equal(wordOf({ running: 0, desired: 2 }), 'starting');
  t.equal(wordOf({ finding: short, update: 'updating', updated: 1 }), 'updating');
  t.equal(wordOf({ finding: { ...short, reason: 'node a is down' } }), 'degraded');
  t.equal(wordOf({ running: 0, desired: 0 }), 'no tasks');
  t.end();
});

test('an image loses its registry and digest, unless only the digest tells the version', (t) => {
  const digest = `@sha256:${'ab'.repeat(32)}`;
  t.same(['nginx', `host:5000/shop/api:2${digest}`, `host:5000/api${digest}`].map(imageName), [
    'nginx',
    'api:2',
    'api@sha256:abababababab',
  ]);
  t.end();
});
