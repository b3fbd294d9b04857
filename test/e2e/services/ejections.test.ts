// Tests outlier detection on three hosts, with real faults of a service's four tasks.
import { test } from 'tap';
import type { TaskEjection } from '../../../src/protocol/messages/ejection.ts';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { runningTasks, TestClient } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const SERVER = new URL('../../support/traffic/faulty-server.ts', import.meta.url).pathname;
const SLOW_MS = 1_500;
const TIMEOUT_MS = 90_000;

interface ListedTask {
  readonly ID: string;
  readonly Status: { readonly Ejection?: TaskEjection };
}

async function ejectionsOn({ api }: LabAgent) {
  const page = (await api.json('GET', '/weft/flows', { query: { limit: '1' } })) as {
    readonly ejected?: readonly { readonly taskId: string; readonly ejection: TaskEjection }[];
  };
  return page.ejected ?? [];
}

/** Returns the reasons of the ejections that a node knows, by task ID. */
async function ejectedOn(agent: LabAgent): Promise<Record<string, string>> {
  const ejections = await ejectionsOn(agent);
  return Object.fromEntries(ejections.map((one) => [one.taskId, one.ejection.Reason]));
}

test('outlier detection', { skip: !canMakeLab() && 'needs root', timeout: 400_000 }, async (t) => {
  const cluster = await borrowCluster(t, { hosts: 3 });
  const { lab, manager, outside, agents } = cluster;
  await manager.weft(
    ...['service', 'create', '--runtime', 'process', '--name', 'web', '--replicas', '4'],
    ...['--publish', '8080:80', process.execPath, SERVER, '80', String(SLOW_MS)],
  );
  const [healthy, slow, frozen, refusing] = await runningTasks(cluster, 'web', 4);
  if (!healthy || !slow || !frozen || !refusing) throw new Error('Expected four tasks');
  const client = await TestClient.start(lab, outside);
  const urls = agents.map(({ host }) => `http://${host.address}:8080/`);
  const firstUrl = urls.slice(0, 1);
  /** Sends requests until `isDone` holds. Short timeouts keep a frozen task from stalling them. */
  const loadUntil = (what: string, to: readonly string[], isDone: () => Promise<boolean>) =>
    eventually(
      what,
      async () => {
        await client.get(to, 10, 2 * SLOW_MS);
        return (await isDone()) || undefined;
      },
      TIMEOUT_MS,
    );
  const allAnswer = async (url: string) => {
    const seen = new Set<string | undefined>();
    await eventually(
      `all tasks answer at ${url}`,
      async () => {
        for (const { ok, task } of await client.get([url], 10)) if (ok) seen.add(task);
        return seen.size === 4 || undefined;
      },
      TIMEOUT_MS,
    );
  };
  for (const url of urls) await allAnswer(url);

  process.kill(slow.pid, 'SIGHUP');
  process.kill(frozen.pid, 'SIGSTOP');
  process.kill(refusing.pid, 'SIGUSR2');
  const expected = { [frozen.id]: 'frozen', [refusing.id]: 'refused' };
  await loadUntil('all nodes know both faults from the clients of one node', firstUrl, async () => {
    const views = await Promise.all(agents.map(ejectedOn));
    return views.every((view) => view[frozen.id] === 'frozen' && view[refusing.id] === 'refused');
  });
  // Only the frozen task stays ejected for as long as slow commands may take.
  const [replies, ps, flows, records, metrics, listed] = await Promise.all([
    client.get(urls, 30),
    manager.weft('service', 'ps', 'web'),
    manager.weft('flows', '--service', 'web'),
    manager.weft('flows', '--to', 'web.3'),
    lab.exec(manager.host, ['curl', '-s', '--noproxy', '*', 'http://127.0.0.1:9477/metrics']),
    manager.api.json('GET', '/tasks') as Promise<readonly ListedTask[]>,
  ]);
  const served = new Set(replies.map(({ task, error }) => task ?? error));
  t.same(served, new Set([healthy.id, slow.id]), 'all nodes use only the two working tasks');
  const reasons = listed.flatMap(({ ID, Status }) =>
    Status.Ejection === undefined ? [] : [[ID, Status.Ejection.Reason]],
  );
  t.same(Object.fromEntries(reasons), expected, 'the API shows the ejections, and no slow task');
  t.match(ps.stdout, /web\.3 .* ejected \d+s ago for \w+: frozen on port 80\/tcp/);
  t.match(flows.stderr, /Task web\.3 of web was ejected .*: frozen on port 80\/tcp/);
  t.match(records.stdout, /web\.3@.* now ejected: frozen on port 80\/tcp/);
  t.match(metrics.stdout, /^weft_backend_ejected{service="web",task="web.3",reason="frozen"} 1$/m);
  t.match(metrics.stdout, /^weft_backend_ejections_total{service="web",reason="refused"} \d$/m);
  t.match(manager.log, /"task":"web.3","reason":"frozen".*"backend is ejected"/);

  process.kill(frozen.pid, 'SIGCONT');
  process.kill(refusing.pid, 'SIGUSR2');
  const areBack = async () => {
    const views = await Promise.all(agents.map(ejectedOn));
    return views.every((view) => Object.keys(view).length === 0) || undefined;
  };
  await eventually('the ejections end', areBack, TIMEOUT_MS);
  for (const url of urls) await allAnswer(url);
  t.pass('the repaired tasks return on all nodes');

  for (const { pid } of [slow, frozen, refusing]) process.kill(pid, 'SIGUSR2');
  // The list may have a third task, which one node avoids in place of one of these.
  const countOn = async (agent: LabAgent) =>
    (await ejectionsOn(agent)).filter(({ ejection }) => ejection.OnlyOn === undefined).length;
  await loadUntil('two of three refusing tasks are ejected', urls, async () =>
    (await Promise.all(agents.map(countOn))).every((count) => count >= 2),
  );
  const rest = await client.get(urls, 30);
  t.same(
    new Set(rest.map(({ task, error }) => task ?? error)),
    new Set([healthy.id]),
    'the last working task serves all',
  );
  t.same(await Promise.all(agents.map(countOn)), [2, 2, 2], 'half of the tasks stay in use');
});
