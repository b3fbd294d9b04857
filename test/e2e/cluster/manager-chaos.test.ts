// Injects random faults into managers and workers: kills, restarts, partitions, full disks and
// clock jumps. Meanwhile a service is updated and clients write. Occasionally the test recovers the
// cluster with `--force-new-cluster` or from a backup. In the end, every acknowledged write must
// exist, unless a recovery has listed the write as lost.
//
// CHAOS_SECONDS selects a longer run:
// `TAP_TIMEOUT=1500 CHAOS_SECONDS=600 npm test -- test/e2e/cluster/manager-chaos.test.ts`.
import { setTimeout as delay } from 'node:timers/promises';
import { type Test, test } from 'tap';
import type { Random } from '../../../src/core/capabilities.ts';
import { AddressWatch } from '../../support/lab/address-watch.ts';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { MISHAPS, prepareForMishaps } from '../../support/lab/faults.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  leaderOf,
  logOnFailure,
  type ManagedCluster,
  startManagers,
  WriteLedger,
} from '../../support/lab/manager-hosts.ts';
import { statusOf } from '../../support/lab/services.ts';
import { SEED, seededRandom } from '../../support/seed.ts';
import { Recoveries, watchLeaders } from './recoveries.ts';

const SECONDS = Number(process.env.CHAOS_SECONDS ?? 20);
const REPLICAS = 6;
const WAIT_MS = 120_000;
/**
 * Fraction of turns that run a recovery (`--force-new-cluster` or `--restore`) instead of a fault.
 */
const RECOVERY_SHARE = 0.2;

interface Task {
  readonly ServiceID: string;
  readonly ID: string;
  readonly Slot: number;
  readonly DesiredState: string;
  readonly Status: { readonly State: string };
}

test('random faults lose no acknowledged writes and no tasks', {
  skip: !canMakeLab() && 'needs root',
  timeout: SECONDS * 1_000 + 6 * WAIT_MS,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const size = { managers: 3, workers: 2 };
  const cluster = await startManagers(lab, size, undefined, prepareForMishaps);
  const { managers, agents } = cluster;
  logOnFailure(t, agents);
  const [first] = managers as [LabAgent];
  await first.weft('network', 'create', 'app');
  await first.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'app'],
    ...['--replicas', `${REPLICAS}`, '--restart-delay', '1s', '-p', '80', 'sleep', 'infinity'],
  );
  const ledger = new WriteLedger(managers);
  const addresses = new AddressWatch(agents);
  t.teardown(() => addresses.end());
  const random = seededRandom(SEED);
  const recoveries = new Recoveries(lab, managers, random, ledger);
  const over = new AbortController();
  t.teardown(() => over.abort());
  const rivals = watchLeaders(recoveries, over.signal);
  const done = await trouble(t, cluster, random, recoveries, ledger);
  await leaderOf(managers);
  await ledger.nextAcknowledged();
  const { missing, phantoms } = await ledger.end(first);
  const unlisted = missing.filter((name) => !recoveries.isGivenUp(name));
  t.same(
    { unlisted, phantoms },
    { unlisted: [], phantoms: [] },
    'the stored writes match the responses',
  );
  t.comment(`recoveries lost and listed ${missing.length} writes`);
  await settled(t, agents);
  over.abort();
  t.same(await rivals, [], 'an old cluster has no leader after contact with the recovered cluster');
  t.comment(
    `an earlier cluster stopped ${Math.round(recoveries.longestOverlapMs)} ms after contact at the latest`,
  );
  t.same(await addresses.end(), [], 'no address was ever allocated twice');
  await checkPorts(t, agents);
  const counts = Object.groupBy(ledger.writes, ({ outcome }) => outcome);
  t.comment(
    `seed ${SEED}: ${JSON.stringify(done)}; ${counts.acknowledged?.length} writes acknowledged, ` +
      `${counts.unknown?.length ?? 0} without an answer; ${addresses.count} address checks`,
  );
});

/**
 * Injects faults and recoveries turn by turn, each during a rolling update.
 *
 * @returns the number of times each fault or recovery occurred
 */
async function trouble(
  t: Test,
  { lab, managers, agents }: ManagedCluster,
  random: Random,
  recoveries: Recoveries,
  ledger: WriteLedger,
): Promise<Readonly<Record<string, number>>> {
  const pick = <T>(all: readonly T[]): T => all[Math.floor(random.next() * all.length)] as T;
  const done: Record<string, number> = {};
  const untilMs = performance.now() + SECONDS * 1_000;
  for (let turn = 1; performance.now() < untilMs; turn += 1) {
    await recoveries.oneLeads();
    const leader = await leaderOf(managers);
    await leader
      .weft('service', 'update', '-d', '--env-add', `TURN=${turn}`, 'web')
      .catch(() => {});
    if (turn % 5 === 0) {
      const create = ['service', 'create', '-d', '--runtime', 'process', '--name', `more${turn}`];
      await leader.weft(...create, '-p', '80', 'sleep', 'infinity').catch(() => {});
    }
    const chance = random.next();
    if (chance < RECOVERY_SHARE) {
      const kind = chance < RECOVERY_SHARE / 2 ? 'force' : 'restore';
      t.comment(`${turn}: ${kind}`);
      await recoveries[kind]();
      done[kind] = (done[kind] ?? 0) + 1;
      continue;
    }
    // Some turns hit two hosts at once. If both are managers, the cluster can lose its quorum.
    const first = random.next() < 0.4 ? leader : pick(agents);
    const victims = new Set([first, ...(random.next() < 0.3 ? [pick(managers)] : [])]);
    const isQuorumLost = managers.filter((manager) => victims.has(manager)).length > 1;
    const hit = async (victim: LabAgent) => {
      const { name, begin } = pick(MISHAPS);
      const what = `${name}${victim === leader ? ' (leader)' : ''}`;
      done[what] = (done[what] ?? 0) + 1;
      t.comment(`${turn}: ${victim.host.name} ${what}`);
      return await begin(lab, victim);
    };
    if (isQuorumLost) done['two managers at once'] = (done['two managers at once'] ?? 0) + 1;
    const ends = await ledger.interrupt(async () => {
      const repairs = await Promise.all([...victims].map(hit));
      await delay(500); // A full disk or a clock jump strikes only the following writes.
      return repairs;
    });
    await delay(random.next() * 6_000);
    for (const end of ends) await end();
    await delay(random.next() * 2_000);
  }
  return done;
}

/**
 * Checks that each slot has one task and each task has a unique address. The hosts must run exactly
 * their assigned tasks.
 */
async function settled(t: Test, agents: readonly LabAgent[]): Promise<void> {
  const [first] = agents as [LabAgent];
  const { ID: webId } = (await first.api.json('GET', '/services/web')) as { readonly ID: string };
  const slots = await eventually(
    'all tasks run, and the hosts run no other tasks',
    async () => {
      const all = (await first.api.json('GET', '/tasks')) as readonly Task[];
      const wanted = all.filter(({ DesiredState }) => DesiredState === 'running');
      const ran = await Promise.all(agents.map(runningOn));
      const ids = wanted.map(({ ID }) => ID).sort();
      const web = wanted.filter(({ ServiceID }) => ServiceID === webId);
      const isSettled =
        web.length === REPLICAS &&
        wanted.every(({ Status }) => Status.State === 'running') &&
        ran.flat().sort().join() === ids.join();
      return isSettled ? web.map(({ Slot }) => Slot) : undefined;
    },
    WAIT_MS,
  );
  t.same(slots.sort(), [1, 2, 3, 4, 5, 6], 'each slot has one task');
  const addresses = await eventually(
    'a host knows the address of each task',
    async () => {
      const endpoints = await first.list('endpoints', '--network', 'app');
      return endpoints.length === REPLICAS ? endpoints.map(({ address }) => address) : undefined;
    },
    WAIT_MS,
  );
  t.equal(new Set(addresses).size, REPLICAS, 'no address is allocated twice');
}

/**
 * Checks that each published port belongs to one service and that no host reports a port conflict.
 */
async function checkPorts(t: Test, agents: readonly LabAgent[]): Promise<void> {
  const [first] = agents as [LabAgent];
  const services = (await first.api.json('GET', '/services')) as readonly {
    readonly Endpoint: { readonly Ports: readonly { readonly PublishedPort: number }[] };
  }[];
  const ports = services.flatMap(({ Endpoint }) =>
    Endpoint.Ports.map((port) => port.PublishedPort),
  );
  t.equal(new Set(ports).size, services.length, `no port is allocated twice: ${ports.join(' ')}`);
  for (const agent of agents) {
    const { portConflicts } = await statusOf(agent);
    t.same(portConflicts, [], `${agent.host.name} has no port conflict`);
  }
}

/** Returns the IDs of the tasks that an agent reports as running. */
async function runningOn(agent: LabAgent): Promise<readonly string[]> {
  const { tasks = [] } = await statusOf(agent);
  return tasks.flatMap(({ id, state }) => (state === 'running' ? [id] : []));
}
