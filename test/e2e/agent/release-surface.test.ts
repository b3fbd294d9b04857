import { test } from 'tap';
import { COMPAT_RELEASES, compare, lostLines } from '../../releases/differences.ts';
import { LATEST_RELEASE, RELEASES, SECOND_RELEASE } from '../../releases/release.ts';
import { runningSurface, scrape, startSample } from '../../releases/running-surface.ts';
import { runScript } from '../../releases/script.ts';
import { recordedSurface } from '../../releases/surface.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

const options = { skip: !canMakeLab() && 'needs root', timeout: 240_000 };

test('a running cluster has the surface of each release', options, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startSample(lab);
  const linesOf = (release: string) =>
    recordedSurface(release).filter((line) => /^(?:field|metric) /.test(line));
  const current = new Set<string>();
  // Some fields appear only after the first gossip. After a timeout, `compare` names the lost lines.
  await eventually('the cluster has shown all lines', async () => {
    for (const line of await runningSurface(cluster)) current.add(line);
    return RELEASES.every((one) => lostLines(one, linesOf(one), current).length === 0) || undefined;
  }).catch((error) => t.error(error));
  for (const release of RELEASES) compare(t, release, linesOf(release), current);

  const [host, browser] = ['Host: node1.example.com', 'Accept-Language: en'];
  t.match(await scrape(cluster, host), '# TYPE weft_', 'a scraper behind a proxy');
  t.match(await scrape(cluster, host, browser), /^Cannot answer for this host name/, 'a web page');
  t.match(
    await scrape(cluster, host, browser, 'Via: 1.1 proxy'),
    '# TYPE weft_',
    'a proxied browser',
  );
  t.match(await scrape(cluster, browser), '# TYPE weft_', 'a browser on this host');

  await t.test("each release's script gets its exit codes and lines", async (t) => {
    const results = new Set(await runScript(cluster, LATEST_RELEASE, 'plain'));
    for (const one of RELEASES) compare(t, one, recordedSurface(one, 'scripts'), results);
    if (!t.passing()) t.comment([...results].join('\n'));
  });

  await t.test('WEFT_COMPAT restores the earlier exit codes and listings', async (t) => {
    process.env.WEFT_COMPAT = '0.2.0';
    t.teardown(() => delete process.env.WEFT_COMPAT);
    const results = new Set(await runScript(cluster, SECOND_RELEASE, 'compat'));
    for (const one of COMPAT_RELEASES) {
      compare(t, one, recordedSurface(one, 'scripts'), results, true);
    }
    if (!t.passing()) t.comment([...results].join('\n'));
  });
});
