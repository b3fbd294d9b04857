// Stalls the state directories of three managers and a worker, each on a file system of its own.
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { leaderOf, logOnFailure, startManagers } from '../../support/lab/manager-hosts.ts';
import { runningTasks } from '../../support/lab/services.ts';
import { StallingDisk } from '../../support/lab/stalling-disk.ts';

/** Duration of a stall: longer than the leader's lease, also after an election in etcd. */
const STALL_MS = 8_000;
/** Log messages of a change of the leader, of a lost session, and of a verdict on a node. */
const ALARM = /manager leads|session ended|node is down|sends no heartbeats/;

test('a slow disk changes no leader and replaces no task', {
  skip: !canMakeLab(),
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const disks = new Map<LabAgent, StallingDisk>();
  const { agents, managers } = await startManagers(
    lab,
    { managers: 3, workers: 1 },
    undefined,
    (agent) => disks.set(agent, new StallingDisk(t, agent.stateDirectory)),
  );
  logOnFailure(t, agents);
  const leader = await leaderOf(managers);
  const diskOf = (agent: LabAgent) => disks.get(agent) as StallingDisk;
  await leader.weft(
    ...['service', 'create', '--name', 'web', '--mode', 'global', '--runtime', 'process'],
    ...['--health-cmd', 'true', '--health-interval', '1s', '--health-timeout', '3s'],
    ...['--health-retries', '1', 'sleep', '1000'],
  );
  const taskIds = async (): Promise<string[]> => {
    const tasks = await runningTasks({ lab, agents, manager: leader }, 'web', agents.length);
    return tasks.map(({ id }) => id).sort();
  };
  const before = await taskIds();
  const alarms: string[] = [];
  for (const agent of agents) agent.onLog = (line) => void (ALARM.test(line) && alarms.push(line));
  let writes = 0;
  const write = ({ api }: LabAgent): Promise<true | undefined> =>
    api.json('POST', '/configs/create', { body: { Name: `write${writes++}`, Data: 'eA==' } }).then(
      () => true,
      () => undefined,
    );

  // The first manager also leads etcd, until its disk stalls.
  for (const [name, stalled] of Object.entries({
    "the leader's disk": [leader],
    'all disks': agents,
  })) {
    // etcd notices a stall only when it writes.
    const writing = delay(500).then(() => write(leader));
    await Promise.all([writing, ...stalled.map((agent) => diskOf(agent).stall(STALL_MS))]);
    await eventually('the leader writes again', () => write(leader));
    t.same(alarms, [], `after a stall of ${name}`);
    t.same(await taskIds(), before);
  }

  const others = managers.filter((manager) => manager !== leader);
  await diskOf(leader).stallDuring(async () => {
    await write(leader);
    const hasSuccessor = async () => alarms.find((line) => line.includes('this manager leads'));
    await eventually('another manager takes over from a disk that hangs', hasSuccessor);
    await eventually('it writes', () => write(others[0] ?? leader));
  });
  t.same(await taskIds(), before);
});
