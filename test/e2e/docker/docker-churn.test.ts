// Starts and stops containers of all kinds at random on three hosts. Then checks that nothing is
// missing or leaked.
//
// CHURN_SECONDS and CHURN_CONTAINERS select a longer or larger run:
// `TAP_TIMEOUT=900 CHURN_SECONDS=300 CHURN_CONTAINERS=50 npm test --
// test/e2e/docker/docker-churn.test.ts`.
import { test } from 'tap';
import { Churn, prepareServices } from '../../support/churn/churn.ts';
import { Observer } from '../../support/churn/observer.ts';
import { KINDS } from '../../support/churn/plan.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { startScript } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { SEED } from '../../support/seed.ts';

const HOSTS = 3;
const NETWORKS = { first: 'shop', second: 'more' };
const SECONDS = numberOf('CHURN_SECONDS', 12);
const CONTAINERS = numberOf('CHURN_CONTAINERS', HOSTS * KINDS.length);
/**
 * Number of churn periods. After each period, the test pauses and checks the state of all hosts.
 */
const PERIODS = 2;
const TIMEOUT_MS = 240_000 + SECONDS * 1_000 + CONTAINERS * 2_000;

test('random container starts and stops leave no missing or leaked network state', {
  skip: !canMakeLab() && 'needs root',
  timeout: TIMEOUT_MS,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  // Agents forward queries for unknown names, so the test needs an upstream resolver that returns
  // NXDOMAIN.
  const outside = lab.addHost('outside');
  await startScript(lab, outside, 'dns-upstream.ts', [outside.address]);
  const agentFlags = { 'dns-upstream': outside.address };
  const cluster = await startEngineCluster(lab, HOSTS, { agentFlags });
  t.teardown(() => stopEngines(cluster.hosts));
  const networks = Object.values(NETWORKS);
  const weft = ['--driver', 'weft', '--ipam-driver', 'weft'];
  for (const { engine } of cluster.hosts) {
    for (const name of networks) await engine.docker(['network', 'create', ...weft, name]);
  }
  const observer = await Observer.create(cluster, networks);
  const baseline = await prepareServices(observer, NETWORKS);
  const options = { seed: SEED, containers: CONTAINERS, networks: NETWORKS };
  const churn = new Churn(observer, baseline, options);
  t.teardown(() => churn.stop());

  await churn.fill();
  t.same(await churn.settle(), [], 'the state is consistent once all containers run');
  for (let period = 1; period <= PERIODS; period += 1) {
    await churn.run((SECONDS * 1_000) / PERIODS);
    t.same(
      await churn.settle(),
      [],
      `the state is consistent after period ${period} (seed ${SEED})`,
    );
  }
  await churn.clear();
  t.same(await churn.settle(), [], 'removed containers leave no state behind');
  const { stale, report } = await churn.end();
  t.same(stale, [], 'no name resolves for more than 5 s after its removal');
  t.comment(JSON.stringify({ seed: SEED, containers: CONTAINERS, ...report }));
});

function numberOf(name: string, otherwise: number): number {
  const text = process.env[name];
  if (text === undefined || text === '') return otherwise;
  const value = Number(text);
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw new Error(`Cannot use ${name}=${text}: expected a whole number`);
}
