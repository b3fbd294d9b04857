import { setTimeout as delay } from 'node:timers/promises';
import { allReady, eventually, type LabAgent, startCluster } from '../test/support/lab/cluster.ts';
import { floatingAddresses, holderAmong, viewOf } from '../test/support/lab/floating-lab.ts';
import { Lab, type LabHost } from '../test/support/lab/lab.ts';
import { runningTasks } from '../test/support/lab/services.ts';
import { Load } from '../test/support/traffic/load.ts';
import type { FailoverSide } from './failover-side.ts';
import { startKeepalived } from './peers/keepalived.ts';
import { type BenchOptions, type Row, row } from './rows.ts';

const SERVER = new URL('../test/support/traffic/version-server.mjs', import.meta.url).pathname;
const PEER = 'keepalived';
const CASES = ['drained', 'partitioned', 'healed', 'killed'] as const;
type Case = (typeof CASES)[number];

const RATE = 100;
/** Timeout after which a request counts as lost. A lost SYN is first repeated after a second. */
const TIMEOUT_MS = 1_000;
/** Duration of the load after an event. Gossip declares a failure and heals within this time. */
const WATCH_MS: Readonly<Record<Case, number>> = {
  drained: 4_000,
  partitioned: 12_000,
  healed: 12_000,
  killed: 12_000,
};
const WARM_UP_MS = 3_000;
/** Maximum number of runs, which keeps the benchmark below five minutes. */
const RUNS_MAX = 3;

/** Lists the rows of the failover benchmark, in output order. */
export function failoverRows(): string[] {
  return CASES.map((name) => `lost-${name}`);
}

export function failoverPeers(): string[] {
  return [PEER];
}

/**
 * Counts the requests that a client loses while a floating address moves between two hosts. A third
 * host runs two HTTP servers. weft and keepalived run at the same time, in separate labs.
 */
export async function* benchFailover(
  { runs, only }: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const labs = [new Lab(), new Lab()] as const;
  try {
    const ours = await startWeft(labs[0]);
    const theirs = await startKeepalived(labs[1], SERVER);
    const count = Math.min(runs, RUNS_MAX);
    const [weft, peer] = await Promise.all([measure(ours, count), measure(theirs, count)]);
    for (const name of CASES) {
      const made = row(`lost-${name}`, 'requests', weft[name], PEER, peer[name]);
      if (only?.includes(made.name) === false) continue;
      const isWorse = made.value > made.peerValue;
      complain(
        `${made.name}: weft ${weft[name].join(' ')}, ${PEER} ${peer[name].join(' ')}`,
        isWorse,
      );
      yield made;
    }
  } finally {
    await Promise.all(labs.map((lab) => lab.close()));
  }
}

async function measure(side: FailoverSide, runs: number): Promise<Record<Case, number[]>> {
  const { lab, client, address } = side;
  const lost: Record<Case, number[]> = { drained: [], partitioned: [], healed: [], killed: [] };
  const options = { rate: RATE, timeoutMs: TIMEOUT_MS };
  const startLoad = (): Promise<Load> =>
    eventually('the address answers', () =>
      Load.start(lab, client, [`http://${address}`], options).catch(() => undefined),
    );
  const warmUp = await startLoad();
  await delay(WARM_UP_MS);
  await warmUp.stop();
  const during = async (name: Case, event: () => Promise<void> | void): Promise<void> => {
    const load = await startLoad();
    await delay(500 + Math.random() * 1_000); // The event falls anywhere between advertisements.
    await event();
    await delay(WATCH_MS[name]);
    lost[name].push((await load.stop()).failed);
  };
  for (let run = 0; run < runs; run++) {
    const drained = await side.holder();
    await during('drained', () => side.drain(drained));
    await side.restore(drained);
    const cut = await side.holder();
    await during('partitioned', () => lab.cut([cut]));
    await during('healed', () => lab.mend());
    const killed = await side.holder();
    await during('killed', async () => {
      lab.setLink(killed, false); // The whole host fails.
      await side.kill(killed);
    });
    lab.setLink(killed, true);
    await side.restore(killed);
  }
  return lost;
}

async function startWeft(lab: Lab): Promise<FailoverSide> {
  const cluster = await startCluster(lab, 3);
  const { manager } = cluster;
  const workers = cluster.agents.slice(1);
  const client = lab.addHost('client');
  const [address] = floatingAddresses(client, 100);
  await manager.weft('address', 'add', address, '--constraint', 'node.role==worker');
  await manager.weft(
    ...['service', 'create', '--runtime', 'process', '--name', 'web', '--replicas', '2'],
    ...['--constraint', 'node.role==manager', '--publish', '80:80', process.execPath, SERVER, '80'],
  );
  await runningTasks(cluster, 'web', 2);
  const agentOf = (host: LabHost): LabAgent => workers.find((agent) => agent.host === host)!;
  const setAvailability = async (host: LabHost, availability: string): Promise<void> =>
    void (await manager.weft('node', 'update', '--availability', availability, host.name));
  return {
    lab,
    client,
    address,
    holder: async () => {
      await allReady(manager, 3);
      await eventually(
        'both workers know the holder',
        async () => {
          const views = await Promise.all(workers.map((agent) => viewOf(agent, address)));
          return views.every((view) => view?.nodeId && view.device) || undefined;
        },
        60_000,
      );
      return (await holderAmong(workers, address)).host;
    },
    drain: (host) => setAvailability(host, 'drain'),
    kill: (host) => agentOf(host).kill(),
    restore: (host) =>
      agentOf(host).isRunning ? setAvailability(host, 'active') : agentOf(host).start(),
  };
}
