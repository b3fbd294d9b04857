// Injects the faults that cost a host its membership, and repairs them as docs/guide/recovery.md says.
import { setTimeout as delay } from 'node:timers/promises';
import type { Node } from '../../src/protocol/docker/docker-api.ts';
import type { Bed, BedNode } from './bed.ts';
import { nowMs } from './history.ts';

/** Replaces the first manager with a fresh host, whose restored cluster supersedes the other managers. */
export async function restore(bed: Bed, node: BedNode, durationMs: number): Promise<void> {
  const { agent, host } = node;
  const formerId = await idOf(node);
  const others = bed.nodes.filter((one) => one !== node && one.plan.isManager);
  await node.cutPower();
  node.loseState();
  await delay(durationMs);
  await node.powerOn();
  const flags = others.length > 0 ? ['--ha', '--force-new-cluster'] : [];
  await agent.weft('init', '--restore', bed.backupPath, '--advertise-addr', host.address, ...flags);
  await bed.until('the other nodes have returned', async () => {
    const nodes = await bed.call<readonly Node[]>('GET', '/nodes');
    return nodes
      .filter(({ ID, Status }) => ID !== formerId && Status.State !== 'ready')
      .map(({ ID }) => ID);
  });
  await agent.weft('node', 'rm', '--force', formerId);
  for (const { name } of others) await agent.weft('node', 'promote', name);
}

/** Deletes a worker's identity while its tasks run, and joins the host as a new node. */
export async function loseState(bed: Bed, node: BedNode, durationMs: number): Promise<void> {
  const formerId = await idOf(node);
  await node.stop('SIGKILL');
  node.loseState('node.json');
  await node.start();
  await delay(durationMs);
  await bed.join(node);
  await bed.manager.agent.weft('node', 'rm', '--force', formerId);
}

/** Removes a worker that learns of it only after `durationMs`, and then joins the host again. */
export async function remove(bed: Bed, node: BedNode, durationMs: number): Promise<void> {
  const { journal, manager } = bed;
  await node.setDeafToManagers(true);
  await manager.agent.weft('node', 'rm', '--force', node.name);
  const beganMs = nowMs();
  await delay(durationMs);
  await node.setDeafToManagers(false);
  await bed.until(`${node.name} has left`, async () => [await idOf(node)].filter(Boolean));
  journal.record({ kind: 'removed', node: node.name, beganMs });
  await bed.join(node);
}

/** Returns a host's node ID, which is empty outside a cluster. */
async function idOf({ agent }: BedNode): Promise<string> {
  const { Swarm } = (await agent.api.json('GET', '/info')) as { Swarm: { NodeID: string } };
  return Swarm.NodeID;
}
