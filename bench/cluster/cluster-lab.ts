import { setTimeout as delay } from 'node:timers/promises';
import { allReady, type Cluster, LabAgent } from '../../test/support/lab/cluster.ts';
import type { Lab } from '../../test/support/lab/lab.ts';
import { NETWORK } from './cluster-changes.ts';

/** Maximum number of agents that start at a time. */
const STARTS_MAX = 5;
/** Delay after the last agent has started, so that V8 can collect the garbage from startup. */
const REST_MS = 30_000;
/** Timeout of one join. */
const JOIN_TIMEOUT_MS = 240_000;

/** Node in the response to `GET /nodes`. */
interface ListedNode {
  readonly ID: string;
  readonly Status: { readonly State: string };
}

/**
 * Starts `count` agents and initializes a cluster on the first agent. The other agents do not join
 * yet.
 */
export async function startAgents(lab: Lab, count: number, program: string): Promise<Cluster> {
  const hosts = Array.from({ length: count }, (_, index) => lab.addHost(`host${index + 1}`));
  addPermanentNeighbors(lab);
  const agents = hosts.map((host) => new LabAgent(lab, host, program));
  const [manager, ...workers] = agents;
  if (manager === undefined) throw new RangeError('Cannot start a cluster of no hosts');
  await manager.start();
  await manager.weft('init');
  await manager.weft('network', 'create', NETWORK);
  await onEach(workers, STARTS_MAX, (worker) => worker.start());
  await delay(REST_MS);
  return { lab, agents, manager };
}

/**
 * Sends the API request behind `weft join` to all workers, `parallel` workers at a time.
 *
 * @returns the seconds until all nodes are ready
 */
export async function joinAll({ agents, manager }: Cluster, parallel: number): Promise<number> {
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  const body = { JoinToken: token, RemoteAddrs: [manager.host.address] };
  const startMs = performance.now();
  await onEach(agents.slice(1), parallel, (worker) =>
    worker.api.json('POST', '/swarm/join', { body, timeoutMs: JOIN_TIMEOUT_MS }),
  );
  await allReady(manager, agents.length);
  return (performance.now() - startMs) / 1_000;
}

/** Lists the nodes that are not ready now, or that the manager has logged as down. */
export async function nodesNotReady({ api, log }: LabAgent): Promise<readonly string[]> {
  const nodes = (await api.json('GET', '/nodes')) as readonly ListedNode[];
  const lines = log.split('\n').filter((line) => line.includes('node is down'));
  return nodes
    .filter(({ ID, Status }) => Status.State !== 'ready' || lines.some((line) => line.includes(ID)))
    .map(({ ID }) => ID);
}

async function onEach(
  agents: readonly LabAgent[],
  parallel: number,
  step: (agent: LabAgent) => Promise<unknown>,
): Promise<void> {
  const waiting = agents.values();
  const work = async (): Promise<void> => {
    for (const agent of waiting) await step(agent);
  };
  await Promise.all(Array.from({ length: parallel }, work));
}

/**
 * Gives each host permanent ARP entries. All namespaces share the kernel's limit of 1,024 dynamic entries
 * (`gc_thresh3`), which 33 hosts exceed.
 */
function addPermanentNeighbors(lab: Lab): void {
  const mac = (index: number): string => `02:00:00:00:00:${index.toString(16).padStart(2, '0')}`;
  for (const host of lab.hosts) {
    const entries = lab.hosts.flatMap((other, index) =>
      other === host
        ? []
        : `neigh add ${other.address} lladdr ${mac(index)} dev eth0 nud permanent`,
    );
    lab.ip([`link set eth0 address ${mac(lab.hosts.indexOf(host))}`, ...entries], host);
  }
}
