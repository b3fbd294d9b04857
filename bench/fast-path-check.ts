import type { AgentStatus } from '../src/cli/common/api-types.ts';
import { isHostTap } from '../src/node/tasks/veth-pair.ts';
import type { Cluster, LabAgent } from '../test/support/lab/cluster.ts';
import type { Lab, Output } from '../test/support/lab/lab.ts';

/**
 * Maximum number of frames through the agents' TAPs, per packet of the task. The first packets of
 * every flow pass through the agents. The userspace path has two frames per packet.
 */
const AGENT_SHARE_MAX = 0.2;
/** Timeout for the first use of the fast path. */
const PROBE_TIMEOUT_MS = 15_000;
const PING = ['ping', '-q', '-n', '-c', '500', '-i', '0.001'];
/** Command that lists interfaces with their kinds and counters. */
const LIST_LINKS = ['ip', '-json', '-details', '-stats', 'link', 'show'];

/** Task whose traffic should take the fast path, and the agents along that path. */
export interface WatchedTask {
  readonly lab: Lab;
  readonly agents: readonly LabAgent[];
  /** Runs a command in the task's network namespace. */
  readonly exec: (command: readonly string[]) => Promise<Output>;
}

/** Describes a process task of `cluster` by its network namespace. */
export function watchTask({ lab, agents }: Cluster, netns: string): WatchedTask {
  return { lab, agents, exec: (command) => lab.exec(netns, command) };
}

interface Link {
  readonly ifname: string;
  readonly linkinfo?: { readonly info_kind: string };
  readonly stats64: Readonly<Record<'rx' | 'tx', { readonly packets: number }>>;
}

/**
 * Runs `traffic` and checks that the task's packets bypassed the agents. The check reads the
 * kernel's interface counters, so it does not rely on the agents' reports.
 *
 * @throws {Error} with the agents' state of the fast path, if the agents forwarded the packets
 */
export async function onFastPath<Result>(
  task: WatchedTask,
  traffic: () => Promise<Result>,
): Promise<Result> {
  const before = await countPackets(task);
  const result = await traffic();
  const after = await countPackets(task);
  const [ofTask, ofAgents] = [after.task - before.task, after.agents - before.agents];
  if (ofAgents < ofTask * AGENT_SHARE_MAX) return result;
  const states = await Promise.all(task.agents.map(describeFastPath));
  throw new Error(
    `expected the fast path, but the task's veth carried ${ofTask} packets and the agents' TAPs ${ofAgents}; ${states.join('; ')}`,
  );
}

/** Runs `traffic` between tasks on two nodes, and returns the share that bypassed the agents. */
export async function fastPathShare(
  task: WatchedTask,
  traffic: () => Promise<void>,
): Promise<number> {
  // A packet on the userspace path crosses the TAP of each task once.
  const before = await countPackets(task, isHostTap);
  await traffic();
  const after = await countPackets(task, isHostTap);
  return 1 - (after.agents - before.agents) / (2 * (after.task - before.task));
}

/**
 * Waits until pings from the task to `address` take the fast path. A node probes the fast path port
 * of a peer before using that port.
 *
 * @throws {Error} if the agents still forward the pings after {@link PROBE_TIMEOUT_MS}
 */
export async function untilFastPath(task: WatchedTask, address: string): Promise<void> {
  const deadline = performance.now() + PROBE_TIMEOUT_MS;
  for (;;) {
    try {
      await onFastPath(task, () => task.exec([...PING, address]));
      return;
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
  }
}

async function countPackets(task: WatchedTask, isCounted?: (tap: string) => boolean) {
  const hosts = await Promise.all(task.agents.map(({ host }) => task.lab.exec(host, LIST_LINKS)));
  return {
    task: packetsOf('veth', [await task.exec(LIST_LINKS)]),
    agents: packetsOf('tun', hosts, isCounted),
  };
}

/** Sums the received and sent packets of all interfaces of one kind. */
function packetsOf(
  kind: string,
  listings: readonly Output[],
  isCounted = (_name: string) => true,
): number {
  return listings
    .flatMap(({ stdout }) => JSON.parse(stdout) as Link[])
    .filter(({ ifname, linkinfo }) => linkinfo?.info_kind === kind && isCounted(ifname))
    .reduce((sum, { stats64: { rx, tx } }) => sum + rx.packets + tx.packets, 0);
}

/** Describes the agent's fast path, and the state of the fast path to each peer. */
async function describeFastPath({ api, host }: LabAgent): Promise<string> {
  const { dataPlane, paths = [] } = (await api.json('GET', '/weft/status')) as AgentStatus;
  const peers = paths.map(({ fastPath }) => fastPath);
  return `${host.name}: ${JSON.stringify({ ...dataPlane?.fastPath, peers })}`;
}
