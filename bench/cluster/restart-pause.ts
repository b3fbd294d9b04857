import type { Cluster, LabAgent } from '../../test/support/lab/cluster.ts';
import type { LabHost } from '../../test/support/lab/lab.ts';
import { Lines } from '../../test/support/lab/lines.ts';
import { runningTasks, SERVER_COMMAND, UDP_PORT } from '../../test/support/lab/services.ts';
import { NETWORK } from './cluster-changes.ts';
import type { Pause } from './pause-probe.ts';

const PROBE = new URL('pause-probe.ts', import.meta.url).pathname;
const SERVICE = 'echo';
const REPLICAS = 3;
const PUBLISHED_PORT = 5353;

/** Starts the tasks that answer {@link restartPause}, all on the host of `agent`. */
export async function startEcho(cluster: Cluster, agent: LabAgent): Promise<void> {
  await cluster.manager.weft(
    ...['service', 'create', '--name', SERVICE, '--runtime', 'process', '--network', NETWORK],
    ...['--replicas', `${REPLICAS}`, '--constraint', `node.hostname==${agent.host.name}`],
    ...['-p', `${PUBLISHED_PORT}:${UDP_PORT}/udp`, ...SERVER_COMMAND],
  );
  await runningTasks(cluster, SERVICE, REPLICAS);
}

/** Stops and starts an agent, while `client` opens new flows to its host. */
export async function restartPause(
  { lab }: Cluster,
  agent: LabAgent,
  client: LabHost,
): Promise<Pause> {
  const target = [agent.host.address, `${PUBLISHED_PORT}`];
  const probe = lab.spawn(client, [process.execPath, PROBE, ...target]);
  const lines = new Lines(probe);
  await lines.next();
  await agent.stop();
  await agent.start();
  probe.stdin?.end();
  return JSON.parse(await lines.next()) as Pause;
}
