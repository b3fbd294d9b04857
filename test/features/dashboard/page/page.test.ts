// Tests the page in chromium against an agent with a simulated cluster.
import type { Browser, Locator, Page } from 'playwright-core';
import tap, { type Test } from 'tap';
import { hrefOf } from '../../../../src/features/dashboard/page/data/page-routes.ts';
import type { DashboardState } from '../../../../src/protocol/dashboard-types.ts';
import {
  findAccessibilityProblems,
  hasBrowser,
  launchBrowser,
  openTab,
} from '../../../support/lab/browser.ts';
import { eventually } from '../../../support/lab/cluster.ts';
import { edgeOf, healthyCluster, noCluster, renamed, withFaults } from './sample-clusters.ts';
import { SimulatedAgent } from './simulated-agent.ts';
import { stackCluster } from './stack-cluster.ts';

const OPTIONS = { skip: !hasBrowser() && 'needs chromium-headless-shell', timeout: 600_000 };
const LAPTOP = { width: 1440, height: 820 };
const PHONE = { width: 400, height: 800 };
/** Number of updates whose cost the test prints. */
const UPDATES = 10;
/** Rules of axe-core that depend on colors. Dark mode changes nothing else. */
const COLOR_RULES = ['color-contrast', 'link-in-text-block'];

const TRAFFIC = [hrefOf({ page: 'traffic' }), '[data-edge]'] as const;
/** Condition under which an element is hidden or off the screen. */
const IS_COVERED =
  '!element.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2))';

let browser: Browser | undefined;
tap.teardown(() => browser?.close());

/** Opens the overview of `state`. The test fails for any error, and for any foreign request. */
async function open(
  t: Test,
  state: DashboardState,
): Promise<{ agent: SimulatedAgent; page: Page }> {
  browser ??= await launchBrowser();
  const agent = new SimulatedAgent(state);
  await agent.start();
  t.teardown(() => agent.stop());
  const permissions = ['clipboard-read', 'clipboard-write'];
  const { page, problems } = await openTab(browser, agent.url, { viewport: LAPTOP, permissions });
  t.teardown(async () => {
    await page.close();
    if (problems.length > 0) throw new Error(`The browser reports: ${problems.join('\n')}`);
  });
  await page.locator('.overview').waitFor();
  return { agent, page };
}

/** Sends a state, and waits until the page has drawn that state. */
async function update(page: Page, agent: SimulatedAgent, state: DashboardState): Promise<void> {
  const summary = `State ${performance.now()}`;
  agent.show({ ...state, health: { ...state.health, summary } });
  await page.evaluate(`new Promise((resolve) => {
    const check = () => {
      if (document.querySelector('[data-health] h2')?.textContent !== '${summary}') return;
      observer.disconnect();
      requestAnimationFrame(() => setTimeout(resolve));
    };
    const observer = new MutationObserver(check);
    observer.observe(document.body, { subtree: true, childList: true, characterData: true });
    check();
  })`);
}

/** Lists the texts of the elements that `selector` matches and for which `condition` holds. */
function textsWhere(page: Page, selector: string, condition: string): Promise<string[]> {
  return page.evaluate(`[...document.querySelectorAll(${JSON.stringify(selector)})]
    .filter((element) => { const box = element.getBoundingClientRect(); return ${condition}; })
    .map((element) => element.textContent)`);
}

const isFocused = async (element: Locator): Promise<boolean> =>
  (await element.and(element.page().locator(':focus')).count()) === 1;

/** Lists the pages of a cluster with faults, each with an element that appears last. */
function pagesOf(from: string, to: string): (readonly [string, string])[] {
  return [
    [hrefOf({ page: 'service', name: to }), '[data-log-line]'],
    [hrefOf({ page: 'node', name: 'n1' }), '[aria-label=Paths] td'],
    [hrefOf({ page: 'refused', from, to, port: '5432/tcp' }), '[data-allowed]'],
    [hrefOf({ page: 'flows', q: '' }), '[data-flow]'],
    [hrefOf({ page: 'overview' }), '[data-service]'],
    TRAFFIC,
  ];
}

async function visit(page: Page, [fragment, selector]: readonly [string, string]): Promise<void> {
  await page.goto(new URL(fragment, page.url()).href);
  await page
    .locator(`main.${/\w+/.exec(fragment)?.[0] ?? 'overview'}-page ${selector}`)
    .first()
    .waitFor({ state: 'attached' });
}

tap.test('30 nodes with 400 tasks and 40 services fit on a laptop screen', OPTIONS, async (t) => {
  const state = healthyCluster('large');
  const { agent, page } = await open(t, state);
  await visit(page, TRAFFIC);
  const counts = ['node', 'task', 'party', 'edge', 'event'].map((kind) =>
    page.locator(`[data-${kind}]`).count(),
  );
  t.same(await Promise.all(counts), [30, 400, 40, state.edges.length, 20]);
  t.equal(
    await page.evaluate('document.documentElement.scrollHeight'),
    LAPTOP.height,
    'no scrolling',
  );
  t.same(
    await textsWhere(page, '[data-node] a, [data-party], [data-event]:first-child, h2', IS_COVERED),
    [],
    'all is visible',
  );
  const isCut =
    'element.scrollWidth > element.clientWidth || parseFloat(getComputedStyle(element).fontSize) < 11';
  t.same(
    await textsWhere(page, '[data-node] .name, [data-party] .name', isCut),
    [],
    'all names are whole and readable',
  );

  const places = () =>
    page.evaluate(
      '[...document.querySelectorAll("[data-party]")].map(({ style }) => style.cssText)',
    );
  const before = await places();
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable', { timeDomain: 'threadTicks' });
  const busyMs = async (): Promise<number> =>
    (await session.send('Performance.getMetrics')).metrics.find(
      ({ name }) => name === 'TaskDuration',
    )!.value * 1_000;
  await page.evaluate(`window.longFrames = [];
    new PerformanceObserver((list) => longFrames.push(...list.getEntries()))
      .observe({ type: 'long-animation-frame' })`);
  const costs: number[] = [];
  for (let tick = 1; tick <= UPDATES; tick++) {
    const next = healthyCluster('large', tick);
    const startMs = await busyMs();
    const tasks = next.tasks.with(tick, { ...next.tasks[tick]!, state: 'failed' });
    await update(page, agent, { ...next, tasks, edges: next.edges.toSpliced(tick, 1) });
    costs.push(Math.round((await busyMs()) - startMs));
  }
  costs.sort((a, b) => a - b);
  t.comment(
    `CPU time of the page's thread per update: median ${costs[UPDATES / 2]} ms, maximum ${costs.at(-1)} ms`,
  );
  t.comment(
    `frames above 50 ms in ${UPDATES} updates: ${await page.evaluate('longFrames.length')}`,
  );
  t.equal(await page.locator('[data-task] .failed').count(), 1, 'the squares follow');
  t.same(await places(), before, 'changing and pausing traffic moves no service');

  await page.locator('[data-party=cart]').focus();
  t.equal(await page.locator('.rate.near').count(), 4, 'the focus shows the figures of its arrows');
  t.equal(await page.locator('[data-task].pointed').count(), 10, 'and marks its tasks');
  await page.locator('[data-party=cart]').blur();

  const many = Array.from({ length: 300 }, (_, index) => edgeOf('web', `service-${index}`));
  await update(page, agent, { ...state, edges: many });
  t.equal(await page.locator('tr[data-edge]').count(), 100, 'too many arrows become a table');
  await page.getByRole('button', { name: 'Show more of 300 rows' }).click();
  t.equal(await page.locator('tr[data-edge]').count(), 200);
});

tap.test(
  'the first screen lists stacks and services, the failing ones first',
  OPTIONS,
  async (t) => {
    const { agent, page } = await open(t, stackCluster(true));
    const row = async (selector: string) =>
      (await page.locator(selector).innerText()).replace(/\s+/g, ' ');
    t.same(await page.locator('.services .heading strong').allTextContents(), [
      'Failing',
      'Stack edge',
      'Stack metrics',
      'Stack shop',
      'Without a stack',
    ]);
    for (const [name, text] of Object.entries({
      shop_worker: 'worker:2.5.0 0/2 crash loop non-zero exit (1)',
      metrics_prometheus: '0/1 waiting volume metrics_series is on node host4',
      shop_api: 'api:2.4.1 → 2.5.0 3/3 canary 10% waits for a decision',
      shop_web: '3/3 updating 1 of 3 tasks done',
      shop_backup: '1/1 job completed 7h ago',
      edge_traefik: '3/3 global running 80:80 · 443:443 192.0.2.100, 10.0.1.2',
      shop_db: /shop_data on host1 .*\d+% .*1.5 GB/,
    }))
      t.match(await row(`[data-service=${name}]`), text, name);
    t.equal(await page.locator('[data-service=shop_db] .plot').count(), 2, 'with charts');
    t.equal(await row('[data-floating]'), '192.0.2.100 on host2');
    t.equal(
      await page.locator('[data-event]:has-text("shop_worker")').count(),
      1,
      'a crash loop has one line',
    );
    t.equal(await page.locator('[data-task^=shop_worker]').count(), 2, 'and one square per slot');
    for (const colorScheme of ['light', 'dark'] as const) {
      await page.emulateMedia({ colorScheme });
      const only = colorScheme === 'dark' ? COLOR_RULES : undefined;
      t.same(await findAccessibilityProblems(page, only), [], colorScheme);
    }

    await visit(page, [hrefOf({ page: 'service', name: 'shop_api' }), '[data-task]']);
    t.match(await row('.page-title'), '3 of 3 running · canary 10%');
    t.match(await row('.update'), /api:2.5.0 .*2 of 412 connections failed.*--continue shop_api/);
    t.match(await row('[data-route^=shop]'), '/api 8080 100/s 0 94% 1% 4% 1% 9 ms ≤ 100 ms');
    t.match(await row('[data-route^=api]'), '2/s 5% 95% 0 0 0 3 s > 10 s');
    t.match(await row('[data-route^=admin]'), /9000 0\/s\s*$/);
    t.match(
      await row('[data-task]:has(.tag)'),
      /shop_api.1 canary running host1 api:2.5.0 .*% .*MB/,
    );
    await visit(page, [hrefOf({ page: 'node', name: 'host2' }), '.chart']);
    t.match(await row('.facts'), /Floating addresses 192.0.2.100 .*Disk 23 GB of 100 GB/);
    await visit(page, [
      hrefOf({ page: 'refused', from: 'shop_web', to: 'shop_db', port: '5432/tcp' }),
      '.facts',
    ]);
    t.match(await row('.facts'), 'shop_db allows shop_api, shop_worker');

    await visit(page, TRAFFIC);
    t.equal(
      await page.locator('.detailed .party.fault').count(),
      2,
      'failing services stay on the map',
    );
    t.same(
      await textsWhere(page, '.label > :not(.unseen)', 'element.scrollWidth > element.clientWidth'),
      [],
    );
    await page.getByRole('button', { name: 'metrics', exact: true }).click();
    await page.locator('[data-party=shop_db]').waitFor({ state: 'detached' });
    await page.locator('[data-party=metrics_grafana]').waitFor();

    await visit(page, [hrefOf({ page: 'overview' }), '[data-service]']);
    await update(page, agent, stackCluster(true, 89));
    const names = () => page.locator('[data-service] a').allTextContents();
    t.equal((await names()).length, 100);
    for (const size of [PHONE, LAPTOP]) {
      await page.setViewportSize(size);
      t.same(
        await textsWhere(page, '[data-tone=fault] a', IS_COVERED),
        [],
        `visible at ${size.width}`,
      );
      t.same(
        await textsWhere(
          page,
          '.command code span',
          'element.getClientRects().length > 1 || box.height > 20',
        ),
        [],
        'no word of a command breaks',
      );
    }
    await page.getByRole('button', { name: 'Memory' }).click();
    t.equal((await names())[0], 'shop_db', 'a column sorts across stacks');
    await page.getByRole('searchbox', { name: 'Filter the services' }).fill('Postgres');
    t.same(await names(), ['shop_db', 'shop_backup']);
  },
);

tap.test('axe-core finds no problem on any page, in light and in dark mode', OPTIONS, async (t) => {
  const { agent, page } = await open(t, withFaults(healthyCluster('small')));
  agent.print('listening');
  const check = async (name: string): Promise<void> => {
    for (const colorScheme of ['light', 'dark'] as const) {
      await page.emulateMedia({ colorScheme });
      const only = colorScheme === 'dark' ? COLOR_RULES : undefined;
      t.same(await findAccessibilityProblems(page, only), [], `${name}, ${colorScheme}`);
    }
  };
  for (const one of pagesOf('web', 'db')) {
    await visit(page, one);
    await check(one[0]);
  }
  await page.setViewportSize({ width: 800, height: 800 });
  await page.locator('.map.compact').waitFor();
  await page.getByRole('searchbox').focus();
  await check('a compact map, and the help of the search');
  await page.setViewportSize(PHONE);
  await page.locator('tr[data-edge]').first().waitFor();
  await page.getByRole('searchbox').blur();
  await check('a phone');

  const ground = () => page.evaluate('getComputedStyle(document.body).backgroundColor');
  const dark = await ground();
  await page.getByRole('button', { name: 'Switch to light' }).click();
  t.not(await ground(), dark, 'a button overrides the mode of the system');
});

tap.test('long and hostile texts stay text, and fit into 400 pixels', OPTIONS, async (t) => {
  const markup = '"><img/src=x/onerror=document.title=1><script>alert(1)</script>';
  const long = 'w'.repeat(200);
  const names = { web: long, db: markup, 'node-2': `${long}\u202e`, cache: '__proto__' };
  const { agent, page } = await open(t, renamed(withFaults(healthyCluster('small')), names));
  await visit(page, TRAFFIC);
  t.equal(await page.locator('[data-party] .name').getByText(markup).textContent(), markup);
  t.match(
    await page.locator('[data-node^=www]').textContent(),
    'w\\u202e',
    'a text cannot reverse',
  );
  agent.print(`\u001b[31m${markup}\u001b[0m\u0007 ${'x'.repeat(100_000)}`);
  await page.setViewportSize(PHONE);
  for (const one of pagesOf(long, markup)) {
    await visit(page, one);
    const name = one[0].slice(0, 12);
    t.equal(
      await page.locator('main :is(img, script)').count(),
      0,
      `${name} has no foreign element`,
    );
    const isTooWide = 'element.scrollWidth > element.clientWidth';
    t.same(
      await textsWhere(page, 'html, .panel, .scroller, .refusals, .banner', isTooWide),
      [],
      `${name} fits`,
    );
    if (!one[1].includes('log')) continue;
    const text = (await page.locator('[data-log-line] .text').textContent())!;
    t.ok(
      text.startsWith(`${markup}\\u0007 xxx`) && text.length < 2_100,
      'a line is plain and short',
    );
  }
});

tap.test('the keyboard reaches every page, and the focus survives updates', OPTIONS, async (t) => {
  const state = withFaults(healthyCluster('small'));
  const { agent, page } = await open(t, state);
  const tabTo = async (element: Locator): Promise<void> => {
    for (let presses = 0; !(await isFocused(element)); presses++) {
      if (presses > 60) throw new Error(`Cannot reach ${element} by keyboard`);
      await page.keyboard.press('Tab');
    }
  };
  const reach = async (title: string, act: () => Promise<unknown>): Promise<void> => {
    // Two pages share the title Overview, so only the removal of the heading shows the change.
    const heading = await page.locator('h1').elementHandle();
    await act();
    await page.waitForFunction((element) => !element!.isConnected, heading);
    await page.getByRole('heading', { level: 1, name: title }).waitFor();
    t.ok(await isFocused(page.locator('main')), `the page ${title} gets the focus`);
  };
  const enter = async (element: Locator, title: string): Promise<void> => {
    await tabTo(element);
    await reach(title, () => page.keyboard.press('Enter'));
  };
  await tabTo(page.getByRole('button', { name: 'Copy weft service logs api' }));
  await page.keyboard.press('Enter');
  const pasted = () => page.evaluate<string>('navigator.clipboard.readText()');
  const text = await eventually(
    'a command is copied',
    async () => (await pasted()) || undefined,
    90_000,
  );
  t.equal(text, 'weft service logs api');

  const node = page.locator('[data-node=node-3] th a');
  await tabTo(node);
  await update(page, agent, { ...state, nodes: healthyCluster('small', 1).nodes });
  t.match(await page.locator('[data-node]').last().textContent(), 'node-3', 'the row has moved');
  t.ok(await isFocused(node), 'and has kept the focus');
  await enter(node, 'node-3');
  await reach('Overview', () => page.goBack());
  await enter(page.getByRole('link', { name: 'Traffic' }), 'Overview');
  await page.locator('[data-party]').first().waitFor();
  await enter(page.locator('[data-party=db]'), 'db');
  await enter(page.locator('[data-refusal] a'), 'web → db 5432/tcp');
  t.match(await page.locator('[data-allowed=false]').textContent(), '--allow-from-add web db');
  t.match(await page.locator('[data-flow]').textContent(), 'refused: db/not-in-allow-from');

  await page.keyboard.type('/form:web\n');
  t.match(await page.locator('search .notice').textContent(), 'did you mean from?');
  await page.keyboard.press('Control+A');
  await page.keyboard.type('--from api to:db,cache\n');
  await page.locator('.flows-page [data-flow]').first().waitFor();
  const servers = () => page.locator('[data-flow] [data-title=To] a').allTextContents();
  t.same(await servers(), ['db.1', 'cache.1']);
  await tabTo(page.getByRole('button', { name: 'To', exact: true }));
  await page.keyboard.press('Enter');
  t.same(await servers(), ['cache.1', 'db.1'], 'a column sorts');
  await page.reload();
  await page.locator('[data-flow]').first().waitFor();
  t.equal(
    await page.getByRole('searchbox').inputValue(),
    '--from api to:db,cache',
    'the URL has the search',
  );
});

tap.test('the log is live and bounded, and can pause', OPTIONS, async (t) => {
  const { agent, page } = await open(t, healthyCluster('small'));
  await page.locator('[data-service=api] a').click();
  agent.print('first');
  const lines = page.locator('[data-log-line] .text');
  await lines.getByText('first').waitFor();
  agent.print('older', Date.now() - 600_000);
  await lines.getByText('older').waitFor();
  t.same(await lines.allTextContents(), ['older', 'first'], 'lines are in the order of time');
  for (let count = 1; count <= 700; count++) agent.print(`line ${count}`);
  await lines.getByText('line 700').waitFor();
  t.equal(await lines.count(), 500);
  t.same(
    await textsWhere(
      page,
      '[data-log-line]:last-child',
      'box.bottom > element.parentNode.getBoundingClientRect().bottom',
    ),
    [],
    'the newest line is in view',
  );
  await page.getByRole('log').press('Home');
  await page.getByRole('button', { name: 'Resume' }).waitFor();
  await page.getByRole('searchbox', { name: 'Filter the log' }).fill('LINE 69');
  t.equal(await lines.count(), 10, 'scrolling up pauses, and a filter selects lines');
  agent.print('line 69 again');
  await page.getByRole('button', { name: 'Resume' }).click();
  await lines.getByText('again').waitFor();
});

tap.test('the page says when the agent is lost or the token is wrong', OPTIONS, async (t) => {
  const { agent, page } = await open(t, noCluster());
  t.equal(page.url(), `${agent.origin}#/`, 'the URL loses the token');
  t.match(await page.locator('.services').textContent(), 'No services yet');
  await update(page, agent, healthyCluster('small'));

  agent.freeze();
  await page.getByRole('heading', { name: 'The agent on node-1 does not answer.' }).waitFor();
  await agent.stop();
  await page
    .locator('[data-connection=lost]')
    .getByText(/[1-9]\d*s old/)
    .waitFor();
  t.equal(await page.locator('[data-health]').count(), 0, 'old data does not claim health');
  t.equal(await page.locator('[data-node]').count(), 3, 'but stays visible');
  t.same(await findAccessibilityProblems(page), []);
  await agent.start();
  await page.locator('[data-connection=live]').waitFor();

  await page.goto(`${agent.origin}#token=wrong`);
  await page.getByRole('heading', { name: 'The agent does not accept this token' }).waitFor();
  t.equal(await page.locator('[data-node]').count(), 0);
  await page.evaluate('localStorage.clear()');
  await page.reload();
  await page.getByRole('heading', { name: 'This page needs a token' }).waitFor();
  t.same(await findAccessibilityProblems(page), []);
  await page.goto(agent.url);
  await page.locator('[data-health=ok]').waitFor();
});
